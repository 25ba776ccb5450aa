//! What an application behind `troop route add --preserve-host` learns of its public address.

use troop_tests::{node::Node, wire::Request};

#[test]
fn the_recipe_for_a_web_application_keeps_the_port_in_all_three_headers() {
    let node = Node::single(&[]);
    let own = node.addresses().proxy.port().to_string();
    for (name, arguments, has_port) in [
        ("recipe", "--preserve-host", true),
        ("both", "--preserve-host preserve_port=true", true),
        ("without", "--preserve-host preserve_port=false", false),
        ("kong", "preserve_host=true", false),
    ] {
        let host = format!("{name}.localhost");
        let line = format!("route add {name} --host {host} {arguments}");
        node.run_command(&line.split(' ').collect::<Vec<_>>())
            .expecting(0);
        let public = format!("{host}:8443");
        let echo = node
            .proxy(&Request::get("/").header("Host", &public))
            .expecting(200)
            .json();
        let got = ["host", "x-forwarded-host", "x-forwarded-port"]
            .map(|name| echo["headers"][name].as_str().unwrap_or_default());
        let expected: [&str; 3] = if has_port {
            [&public, &public, "8443"]
        } else {
            [&public, &host, &own]
        };
        assert_eq!(got, expected, "{line}");
    }
}
