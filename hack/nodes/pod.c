/* The only program of the small test image. It is linked statically, so that a node starts quickly.
 *
 *   pod           waits for SIGTERM, as a sandbox container does
 *   pod serve     answers every request on port 8080 with 200, and exits at once on SIGTERM
 *   pod linger    logs SIGTERM, and keeps running until it is killed
 */
#include <netinet/in.h>
#include <signal.h>
#include <string.h>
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

int main(int argc, char **argv) {
  const char *mode = argc > 1 ? argv[1] : "";
  signal(SIGTERM, strcmp(mode, "linger") ? stop : log_signal);
  if (!strcmp(mode, "serve")) return serve();
  for (;;) pause();
}
