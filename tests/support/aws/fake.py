"""A proxy in front of moto that adds what moto lacks: faults, paging, prices and SSM aliases.

moto validates requests and holds the account. ``fake_fleets`` adds capacity errors, client tokens
and eventual consistency.
"""

import asyncio
import http.client
import json
import logging
import os
import re
import threading
import time
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from tests.support.aws import wire
from tests.support.aws.fake_fleets import Fleets
from tests.support.aws.guard import sitecustomize
from tests.support.aws.wire import ServiceError
from unmoor.cloud.catalog.instance_types import on_demand_prices
from unmoor.model.moment import Moment

REGION = "us-east-1"
ZONES = {"us-east-1a": "use1-az6", "us-east-1b": "use1-az1", "us-east-1c": "use1-az2"}
ACCOUNT = "123456789012"
INSTANCE_TYPES = (
    *("c6a.large", "c6a.xlarge", "c6a.2xlarge", "c6g.large", "g4dn.xlarge"),
    *("m5.large", "m5.xlarge", "m5.2xlarge", "m5.4xlarge", "m5.metal", "m6g.large", "r6i.large"),
)
SPOT_PRICE_RATIO = 0.4
PAGED = {
    "ec2:DescribeInstanceTypes": "InstanceTypes",
    "ec2:DescribeInstanceTypeOfferings": "InstanceTypeOfferings",
    "ec2:DescribeSpotPriceHistory": "SpotPriceHistory",
    "ec2:DescribeSubnets": "Subnets",
    "ec2:DescribeSecurityGroups": "SecurityGroups",
    "ec2:DescribeImages": "Images",
    "ec2:DescribeLaunchTemplates": "LaunchTemplates",
    "ec2:DescribeInstances": "Reservations",
    "ec2:DescribeInstanceStatus": "InstanceStatuses",
    "pricing:GetProducts": "PriceList",
}
_CREDENTIAL = re.compile(r"Credential=([^/]+)/\d+/([^/]+)/([^/]+)/")


class AdjustableClock:
    """Real time that a test can push forward."""

    def __init__(self):
        self.offset_s = 0.0

    def advance(self, seconds):
        self.offset_s += seconds

    def now(self):
        wall = datetime.now(UTC) + timedelta(seconds=self.offset_s)  # noqa: TID251
        return Moment(wall=wall, mono=time.monotonic() + self.offset_s)  # noqa: TID251

    async def sleep(self, delay_s):
        await asyncio.sleep(max(delay_s, 0.0))


class Call(NamedTuple):
    action: str
    params: dict
    region: str
    access_key: str


class DropConnection(Exception):
    """Raised by a handler to close the connection without a response."""


class FakeAws:
    """One account. ``handlers`` maps an action to a function from parameters to a response."""

    def __init__(self, moto_port, endpoint):
        self.moto_port, self.endpoint = moto_port, endpoint
        self._clients = {}
        self._lock = threading.RLock()
        self.reset()

    def reset(self):
        self._to_moto("POST", "/moto-api/reset", {}, b"")
        self.clock = AdjustableClock()
        self.calls = []
        self.page_size = 0
        self.ssm_parameters = {}
        self.zones = dict(ZONES)
        self.offer(INSTANCE_TYPES)
        self.fleets = Fleets(self)
        self._faults = {}
        self.handlers = {
            "ec2:DescribeInstanceTypes": self._describe_instance_types,
            "ec2:DescribeInstanceTypeOfferings": self._describe_offerings,
            "ec2:DescribeSpotPriceHistory": self._describe_spot_prices,
            "pricing:GetProducts": self._get_products,
            "ssm:GetParameter": self._get_parameter,
            "ssm:GetParameters": self._get_parameters,
            **self.fleets.handlers,
        }

    def offer(self, type_names):
        """List these instance types, with prices for those that the catalog has."""
        self.instance_types = list(type_names)
        self.on_demand_prices = {n: p for n, p in on_demand_prices().items() if n in type_names}
        self.spot_prices = {
            (name, zone): round(price * (SPOT_PRICE_RATIO + index / 100), 5)
            for name, price in self.on_demand_prices.items()
            for index, zone in enumerate(ZONES)
        }

    @property
    def env(self):
        """The environment of a process that uses this account and can reach nothing else."""
        inherited = filter(None, [os.environ.get("PYTHONPATH")])
        return {
            "AWS_ACCESS_KEY_ID": "testing",
            "AWS_SECRET_ACCESS_KEY": "dummy-secret-key",
            "AWS_REGION": REGION,
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "NO_PROXY": "*",
            "no_proxy": "*",
            "PYTHONPATH": os.pathsep.join([str(Path(sitecustomize.__file__).parent), *inherited]),
            sitecustomize.VARIABLE: "true",
        }

    def boto(self, service):
        """A client that talks to moto directly; its calls are not recorded."""
        import boto3  # noqa: PLC0415 - slow to import, and most test runs do not need it

        with self._lock:
            if service not in self._clients:
                self._clients[service] = boto3.session.Session("testing", "testing").client(
                    service, REGION, endpoint_url=f"http://127.0.0.1:{self.moto_port}"
                )
            return self._clients[service]

    def forward(self, action, params):
        """Pass a call on to moto from a handler."""
        from botocore import exceptions, xform_name  # noqa: PLC0415

        service, _, operation = action.partition(":")
        try:
            return getattr(self.boto(service), xform_name(operation))(**params)
        except exceptions.ClientError as error:
            details = error.response["Error"]
            raise ServiceError(details["Code"], details.get("Message", "")) from None
        except exceptions.EndpointConnectionError:
            raise DropConnection from None  # moto has stopped during the call.

    def add_image(self, name, architecture="x86_64", *, created=None, owner="amazon", tags=None):
        """Add an image and return its id; moto's RegisterImage would lose the architecture."""
        from moto.ec2.models import ec2_backends  # noqa: PLC0415
        from moto.ec2.models.amis import Ami  # noqa: PLC0415

        backend = ec2_backends[ACCOUNT][REGION]
        image_id = f"ami-{len(backend.amis) + 1:017x}"
        is_amazon = owner == "amazon"
        backend.amis[image_id] = Ami(
            backend,
            image_id,
            name=name,
            architecture=architecture,
            creation_date=created,
            owner_id="602401143452" if is_amazon else ACCOUNT if owner == "self" else owner,
            owner_alias="amazon" if is_amazon else None,
            public=owner != "self",
            tags=tags,
        )
        return image_id

    def find_running(self):
        """Return the IDs of running instances. Unlike a request, this is cheap enough to poll."""
        from moto.ec2.models import ec2_backends  # noqa: PLC0415

        reservations = list(ec2_backends[ACCOUNT][REGION].reservations.values())
        return {i.id for group in reservations for i in group.instances if i.state == "running"}

    def calls_to(self, action):
        return [call.params for call in self.calls if call.action == action]

    def fail(self, action, code, times=1, status=400, message=""):
        """Fail the next calls of an action ("*": any action); ``times=0`` clears the fault."""
        self._faults[action] = [times, ServiceError(code, message, status)]

    def answer(self, method, path, headers, body):
        """Return the status and body for one request."""
        signed = _CREDENTIAL.search(headers.get("Authorization", ""))
        # Only sts:AssumeRoleWithWebIdentity is sent without a signature.
        access_key, region, service = signed.groups() if signed else ("", "", "sts")
        operation, params = wire.decode_request(service, path, headers, body)
        action = f"{service}:{operation}"
        self.calls.append(Call(action, params, region, access_key))
        try:
            self._raise_fault(action)
            if action in self.handlers or (self.page_size and action in PAGED):
                return 200, wire.encode_response(service, operation, self._handle(action, params))
        except ServiceError as error:
            return error.status, wire.encode_error(service, error.code, error.message)
        return self._to_moto(method, path, headers, body)

    def _raise_fault(self, action):
        with self._lock:
            for fault in filter(None, map(self._faults.get, (action, "*"))):
                if fault[0] > 0:
                    fault[0] -= 1
                    raise fault[1]

    def _handle(self, action, params):
        handler = self.handlers.get(action, lambda params: self.forward(action, params))
        if action not in PAGED:
            return handler(params)
        unpaged = {key: params[key] for key in params.keys() - {"NextToken", "MaxResults"}}
        items = handler(unpaged).get(PAGED[action], [])
        start = int(params.get("NextToken", 0))
        end = start + (self.page_size or params.get("MaxResults") or len(items))
        return {PAGED[action]: items[start:end]} | (
            {"NextToken": str(end)} if end < len(items) else {}
        )

    def _to_moto(self, method, path, headers, body):
        connection = http.client.HTTPConnection("127.0.0.1", self.moto_port)
        try:
            forwarded = {key: value for key, value in headers.items() if key.lower() != "host"}
            connection.request(method, path, body, forwarded)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def _describe_instance_types(self, _params):
        from moto.ec2.models.instance_types import INSTANCE_TYPES as SHAPES  # noqa: PLC0415

        return {"InstanceTypes": [SHAPES[name] for name in self.instance_types]}

    def _describe_offerings(self, _params):
        offerings = [
            {"InstanceType": name, "LocationType": "availability-zone", "Location": zone}
            for name in self.instance_types
            for zone in self.zones
        ]
        return {"InstanceTypeOfferings": offerings}

    def _describe_spot_prices(self, _params):
        now = self.clock.now().wall
        history = [
            {"InstanceType": name, "AvailabilityZone": zone, "SpotPrice": price, "Timestamp": now}
            for (name, zone), price in self.spot_prices.items()
        ]
        return {"SpotPriceHistory": history}

    def _get_products(self, params):
        is_metal = any("bare metal" in term["Value"] for term in params["Filters"])
        products = [
            {
                "product": {"attributes": {"instanceType": name}},
                "terms": {
                    "OnDemand": {"A": {"priceDimensions": {"B": {"pricePerUnit": {"USD": usd}}}}}
                },
            }
            for name, price in self.on_demand_prices.items()
            if ("metal" in name) == is_metal and (usd := f"{price:.10f}")
        ]
        return {"PriceList": [json.dumps(product) for product in products]}

    def _get_parameter(self, params):
        name = params["Name"]
        if name not in self.ssm_parameters:
            raise ServiceError("ParameterNotFound")
        return {"Parameter": {"Name": name, "Value": self.ssm_parameters[name]}}

    def _get_parameters(self, params):
        parameters = self.ssm_parameters
        return {
            "Parameters": [
                {"Name": name, "Value": parameters[name]}
                for name in params["Names"]
                if name in parameters
            ],
            "InvalidParameters": [name for name in params["Names"] if name not in parameters],
        }


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            status, response = self.server.aws.answer(self.command, self.path, self.headers, body)
        except DropConnection:
            self.close_connection = True
            return
        self.send_response(status)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    do_GET = do_POST  # noqa: N815 - the name that http.server looks for

    def handle(self):
        with suppress(ConnectionError):  # a client that was cancelled or killed
            super().handle()

    def log_message(self, *_):
        pass


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextmanager
def serving():
    """Start moto and the proxy on loopback."""
    os.environ["MOTO_EC2_LOAD_DEFAULT_AMIS"] = "false"  # 1,365 images, loaded at every reset
    from moto.server import ThreadedMotoServer  # noqa: PLC0415

    logging.getLogger("werkzeug").setLevel(logging.ERROR)  # noqa: TID251 - its access log
    moto = ThreadedMotoServer("127.0.0.1", port=0, verbose=False)
    moto.start()
    with _Server(("127.0.0.1", 0), _Handler) as server:
        server.aws = FakeAws(moto.get_host_and_port()[1], f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server.aws
        finally:
            server.shutdown()
            moto.stop()
