// Serves the files below ROOT/HOST in one of the two usual ways of Node.js: by Express's routes, or by the class URL.
//
// Usage: server.mjs express|url PORT ROOT. TROOP_PAGE_MODULES names the directory that has node_modules.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join, normalize } from "node:path";

const [kind, port, root] = process.argv.slice(2);

async function sendFile(response, host, path) {
  try {
    response.end(await readFile(join(root, host.replace(/\.$/, ""), normalize(decodeURIComponent(path)))));
  } catch {
    response.writeHead(404).end();
  }
}

function withExpress() {
  const app = createRequire(join(process.env.TROOP_PAGE_MODULES, "server.js"))("express")();
  for (const path of ["/home", "/public/page", "/admin/users", "/report"]) {
    app.get(path, (request, response) => sendFile(response, request.hostname.toLowerCase(), path));
  }
  return app;
}

function withUrl(request, response) {
  const url = URL.parse(request.url, `http://${request.headers.host}`);
  return url ? sendFile(response, url.hostname, url.pathname) : response.writeHead(400).end();
}

createServer(kind === "express" ? withExpress() : withUrl).listen(Number(port), "127.0.0.1");
