// Polls the controller's status. Its strings are inserted only as text nodes, never as markup.
"use strict";

const POLL_MS = 2000;
const byId = (id) => document.getElementById(id);
const usd = (amount) => (amount === null ? "-" : amount.toFixed(3));
const COLUMNS = {
  Command: (command) => command.name,
  Phase: (command) => (command.outcome ? `${command.phase}: ${command.outcome}` : command.phase),
  Started: (command) => command.startedAt?.replace(/T(.{8}).*Z/, " $1 UTC") ?? "-",
  Pools: (command) => command.pools.join(", "),
  Nodes: (command) => [...command.nodes, ...(command.partialDrains ?? []).map(({ node }) => `${node} (partly drained, stays)`)].join(", "),
  "Predicted USD/h": (command) => usd(command.predictedSavingPerHour),
  "Actual USD/h": (command) => usd(command.realSavingPerHour),
  Message: ({ stalled, message, rolloutFailure }) =>
    [rolloutFailure && `failed the rollout's health check: ${rolloutFailure}`, stalled ? `stalled: ${stalled.message}` : message]
      .filter(Boolean)
      .join("; "),
};
const drawn = {};

function element(tag, ...children) {
  const created = document.createElement(tag);
  created.append(...children);
  return created;
}

// Messages put commands in backticks. Any other backtick is a user's, and stays as it is.
const COMMAND = /`((?:unmoor|kubectl) [^`]+)`/;
const formatProse = (text) => text.split(COMMAND).map((part, index) => (index % 2 ? element("code", part) : part));
const paragraph = (text) => element("p", ...formatProse(text));
const row = (tag, cells) => element("tr", ...cells.map((cell) => element(tag, cell)));

// Redrawing unchanged content would lose the reader's selection and position.
function hasChanged(id, value) {
  const before = drawn[id];
  drawn[id] = JSON.stringify(value);
  return drawn[id] !== before;
}

// On a phone, the cells are stacked and each shows its own label.
function commandRow(command) {
  const cells = Object.entries(COLUMNS).map(([label, describe]) => {
    const cell = element("td", ...formatProse(describe(command)));
    cell.dataset.label = label;
    return cell;
  });
  return element("tr", ...cells);
}

function drawCommands(id, label, commands) {
  byId(id).firstElementChild.textContent = label;
  if (!hasChanged(id, commands)) return;
  const rows = commands.map(commandRow);
  byId(id).lastElementChild.replaceChildren(rows.length ? element("table", row("th", Object.keys(COLUMNS)), ...rows) : "");
}

const drawTable = ([header, ...rows]) => element("table", row("th", header), ...rows.map((cells) => row("td", cells)));

function drawPools(pools) {
  byId("pools").hidden = !pools.length;
  if (!hasChanged("pools", pools)) return;
  const draw = (pool) => element("section", paragraph(pool.text), pool.rows.length ? drawTable(pool.rows) : "");
  byId("pools").lastElementChild.replaceChildren(...pools.map(draw));
}

function drawItems(id, title, items) {
  byId(id).hidden = !items.length;
  byId(id).firstElementChild.textContent = `${title}: ${items.length}`;
  if (!hasChanged(id, items)) return;
  const draw = ([heading, text, remedy]) =>
    element("li", element("strong", heading), paragraph(text), remedy && paragraph(`Fix: ${remedy}`));
  byId(id).lastElementChild.replaceChildren(...items.map(draw));
}

function drawOverview({ answer, facts = "", waits = "", holdsTitle = "", problems = [], holds = [] }) {
  if (hasChanged("answer", answer)) byId("answer").replaceChildren(...formatProse(answer));
  const notes = waits ? `${waits}. ${facts}` : facts;
  if (hasChanged("facts", notes)) byId("facts").replaceChildren(...formatProse(notes));
  drawItems("problems", "Problems", problems);
  drawItems("holds", holdsTitle, holds);
}

function showError(text) {
  byId("error").textContent = text;
  byId("error").hidden = !text;
}

function drawFreshness({ plannedAt, ageSeconds, isOutdated, progress, waitSeconds }) {
  const age = ageSeconds < 120 ? `${ageSeconds} s` : `${Math.floor(ageSeconds / 60)} min`;
  const sentences = [plannedAt ? `The plan below is ${age} old.` : "There is no plan yet."];
  if (isOutdated) sentences.push("It is out of date, because commands have started or ended since.");
  if (progress) sentences.push(`A new plan is on its way (${progress}).`);
  byId("age").textContent = sentences.join(" ");
  byId("freshness").classList.toggle("caution", isOutdated);
  byId("replan").textContent = waitSeconds ? `Plan again in ${waitSeconds} s` : "Plan again";
  byId("replan").disabled = Boolean(progress || waitSeconds);
}

function draw(status) {
  byId("status").textContent = `Read-only, from the ${status.role}.`;
  drawOverview(status.overview);
  drawFreshness(status);
  showError(status.error && `Planning failed: ${status.error}`);
  drawPools(status.pools);
  drawCommands("running", `Running commands: ${status.running.length}`, status.running);
  const older = status.omitted ? ` (${status.omitted} more in unmoor history)` : "";
  drawCommands("past", `Past and observed commands: ${status.past.length}${older}`, status.past);
  if (status.plannedAt && hasChanged("plan", status.plannedAt)) Object.assign(byId("plan"), { src: "plan", hidden: false });
}

// The frame is as high as the plan, so that only the page has a scroll bar.
function fitFrame({ currentTarget: frame }) {
  const root = frame.contentDocument?.documentElement;
  if (!root) return;
  root.style.overflowY = "hidden";
  const resize = () => (frame.height = Math.ceil(root.getBoundingClientRect().height));
  new frame.contentWindow.ResizeObserver(resize).observe(root);
}

async function poll() {
  try {
    draw(await (await fetch("status")).json());
  } catch (error) {
    showError(`This page is out of date (${error.message}). Check that kubectl port-forward still runs.`);
  }
  setTimeout(poll, POLL_MS);
}

byId("plan").addEventListener("load", fitFrame);
byId("replan").addEventListener("click", (event) => {
  event.currentTarget.disabled = true;
  fetch(".").catch((error) => showError(error.message)); // a visit starts a plan
});
poll();
