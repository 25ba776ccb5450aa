"""The plugin "probe" with Kong's SDK for Python. Those for Go and JavaScript do the same."""

import json
import os
import urllib.request

Schema = ({"label": {"type": "string"}},)
version = "1.2.3"
priority = 7


class Plugin:
    def __init__(self, config):
        self.label = config["label"]

    def access(self, kong):
        match kong.request.get_header("X-Do"):
            case "exit":
                kong.response.exit(418, "teapot", {"X-Label": self.label})
                return
            case "crash":
                os._exit(3)
            case "wrong":
                kong.response.no_such_function(7)
            case "wait":
                urllib.request.urlopen(kong.request.get_header("X-Url")).close()
                kong.response.set_header("X-Late", "yes")
                kong.log.notice("finished " + kong.request.get_path())
                return
            case "authenticate":
                kong.client.authenticate(kong.client.load_consumer("ann", True), None)
        seen = [
            self.label,
            kong.router.get_route()["name"],
            "+".join(kong.request.get_headers().get("x-many", [])),
            "+".join(kong.request.get_query().get("q", [])),
            os.environ.get("TROOP_CLUSTER_SECRET", "") + os.environ.get("OWN_VARIABLE", ""),
        ]
        kong.service.request.set_header("X-Seen", "|".join(seen))
        if body := kong.request.get_raw_body():
            kong.service.request.set_raw_body(body.upper())
        kong.ctx.shared.set("label", self.label)

    def response(self, kong):
        status = kong.service.response.get_status()
        kong.response.set_header("X-After", f"{kong.ctx.shared.get('label')} {status}")
        kong.response.set_header("X-Pid", os.getpid())

    def log(self, kong):
        is_ann = json.loads(kong.log.serialize()).get("consumer", {}).get("username") == "ann"
        kong.log.notice(f"logged {kong.request.get_path()} {kong.response.get_status()} {json.dumps(is_ann)}")
