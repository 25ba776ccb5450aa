// The plugin "probe" with Kong's SDK for JavaScript. Those for Go and Python do the same.

class Plugin {
  constructor(config) {
    this.label = config.label;
  }

  async access(kong) {
    switch (await kong.request.getHeader("X-Do")) {
      case "exit":
        return kong.response.exit(418, "teapot", { "X-Label": this.label });
      case "crash":
        return process.exit(3);
      case "wrong":
        return kong.response.noSuchFunction(7);
      case "wait":
        await fetch(await kong.request.getHeader("X-Url"));
        await kong.response.setHeader("X-Late", "yes");
        return kong.log.warn("finished ", await kong.request.getPath());
      case "authenticate":
        await kong.client.authenticate(await kong.client.loadConsumer("ann", true), null);
    }
    const seen = [
      this.label,
      (await kong.router.getRoute()).name,
      ((await kong.request.getHeaders())["x-many"] ?? []).join("+"),
      ((await kong.request.getQuery()).q ?? []).join("+"),
      (process.env.TROOP_CLUSTER_SECRET ?? "") + (process.env.OWN_VARIABLE ?? ""),
    ];
    const body = Buffer.from(await kong.request.getRawBody()).toString();
    // Plugins may make several calls before they wait.
    await Promise.all([
      kong.service.request.setHeader("X-Seen", seen.join("|")),
      body && kong.service.request.setRawBody(body.toUpperCase()),
      kong.ctx.shared.set("label", this.label),
    ]);
  }

  async response(kong) {
    const status = await kong.service.response.getStatus();
    await kong.response.setHeader("X-After", `${await kong.ctx.shared.get("label")} ${status}`);
    await kong.response.setHeader("X-Pid", process.pid);
  }

  async log(kong) {
    const isAnn = JSON.parse(await kong.log.serialize()).consumer?.username === "ann";
    await kong.log.warn("logged ", await kong.request.getPath(), " ", await kong.response.getStatus(), " ", isAnn);
  }
}

module.exports = { Plugin, Schema: [{ label: { type: "string" } }], Version: "1.2.3", Priority: 7 };
