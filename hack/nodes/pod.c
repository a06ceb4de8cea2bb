/* The only program of the small test image. It is linked statically, so that a node starts quickly.
 *
 *   pod           waits for SIGTERM, as a sandbox container does
 *   pod serve     answers every request on port 8080 with 200, and exits at once on SIGTERM
 *   pod linger    logs SIGTERM, and keeps running until it is killed
 *   pod record FILE SECONDS
 *                 exits that long after SIGTERM, and logs its progress to the file with Unix times
 *   pod delay SECONDS PROGRAM ARGUMENT...
 *                 runs the program after that time, which stands for an image pull or a volume
 */
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static void stop(int signum) { _exit(0); }

static void log_signal(int signum) { write(STDOUT_FILENO, "SIGTERM\n", 8); }

static int serve(void) {
  static const char response[] = "HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n";
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(8080)};
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) return 1;
  for (;;) {
    char request[4096];
    int client = accept(listener, NULL, NULL);
    if (read(client, request, sizeof request) > 0) send(client, response, sizeof response - 1, MSG_NOSIGNAL);
    close(client);
  }
}

static void log_message(FILE *file, const char *message) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  fprintf(file, "%ld.%09ld %s\n", now.tv_sec, now.tv_nsec, message);
  fflush(file);
}

static int record(const char *path, int seconds) {
  int signum;
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGTERM);
  sigprocmask(SIG_BLOCK, &signals, NULL);
  FILE *file = fopen(path, "a");
  if (!file) return 1;
  log_message(file, "start");
  sigwait(&signals, &signum);
  log_message(file, "SIGTERM");
  while (seconds--) {
    sleep(1);
    log_message(file, "stopping"); /* The last of these lines shows when the process was killed. */
  }
  log_message(file, "exit");
  return 0;
}

static int delay(int seconds, char **command) {
  signal(SIGQUIT, stop); /* This is the stop signal of the nginx image. */
  sleep(seconds);
  execv(command[0], command);
  perror(command[0]);
  return 1;
}

int main(int argc, char **argv) {
  const char *mode = argc > 1 ? argv[1] : "";
  signal(SIGTERM, strcmp(mode, "linger") ? stop : log_signal);
  if (!strcmp(mode, "serve")) return serve();
  if (!strcmp(mode, "record") && argc == 4) return record(argv[2], atoi(argv[3]));
  if (!strcmp(mode, "delay") && argc > 3) return delay(atoi(argv[2]), argv + 3);
  for (;;) pause();
}
