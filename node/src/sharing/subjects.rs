//! Subjects of the queries that carry counts between nodes.

/// Subject: the requests of the last hour by service, route or target, on this node and the edges below it.
pub const TRAFFIC_COUNTS: &str = "traffic_counts";

/// Subject: the latest of these counts of an edge.
pub const EDGE_TRAFFIC: &str = "edge_traffic";

/// Subject: rate-limit counters of the sending node.
pub const COUNTS: &str = "counts";

/// Subject: rate-limit counters of an edge.
pub const EDGE_COUNTS: &str = "edge_counts";

/// Subject: what has been spent of budgets.
pub const SPENDING: &str = "spending";
