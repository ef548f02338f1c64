//! Finds free ports.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result};

/// Returns different ports. They are free at this moment, but nothing reserves them.
pub fn free(count: usize) -> Result<Vec<u16>> {
    // All listeners stay open until all ports are known. Otherwise the same port could be returned twice.
    let held = (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<Result<Vec<_>, _>>();
    let port = |listener: &TcpListener| Ok(listener.local_addr()?.port());
    held.context("looking for free ports")?.iter().map(port).collect()
}
