// Answers `GET /events` with one event and then sleeps. Other requests get the event and end.

const SLEEP_MILLISECONDS = 600_000;

addEventListener('fetch', (event) => {
  const sleeps = new URL(event.request.url).pathname === '/events';
  const body = new ReadableStream({
    start(controller) {
      controller.enqueue(new TextEncoder().encode('data: Hello\n\n'));
    },
    async pull(controller) {
      if (sleeps) await new Promise((resolve) => setTimeout(resolve, SLEEP_MILLISECONDS));
      controller.close();
    },
  });
  event.respondWith(new Response(body));
});
