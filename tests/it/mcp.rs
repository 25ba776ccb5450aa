//! `ai-mcp-proxy`. The official SDK of the protocol is in `clients/models/test_mcp.py`.

mod access_lists;
mod conversion;
mod messages;
