// Opens a WebSocket with each set of headers, and prints the echo of a message or the status of the rejection.
import WebSocket from "ws";

const [url, headerSets] = process.argv.slice(2);
for (const headers of JSON.parse(headerSets)) {
  const socket = new WebSocket(url, { headers });
  const result = await new Promise((resolve, reject) => {
    socket.on("open", () => socket.send("hello"));
    socket.on("message", resolve);
    socket.on("unexpected-response", (_, response) => resolve(response.statusCode));
    socket.on("error", reject);
  });
  console.log(String(result));
  socket.terminate();
}
