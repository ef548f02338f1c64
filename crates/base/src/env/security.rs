//! Authentication: of members by certificates, by a secret, or by both, and of users by their tokens.

use std::io;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;

use super::net::{BoxFuture, BoxStream, Listener, MEMBER_PREFACE, Net};
use super::{Jwt, Secret, Tls};

/// A node's credentials. Without `secret` and `tls`, it trusts every peer that claims to be a member.
#[derive(Clone, Default)]
pub struct Security {
    pub secret: Option<Secret>,
    pub tls: Option<Tls>,
    /// Replaces the tokens that members issue themselves.
    pub tokens: Option<Jwt>,
}

/// A network on which this node connects to other members with the required security.
pub(crate) struct SecureNet {
    pub net: Arc<dyn Net>,
    pub security: Security,
}

impl Net for SecureNet {
    fn bind<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.bind(host, port)
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.net.connect(authority)
    }

    fn look_up<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, Vec<std::net::SocketAddr>> {
        self.net.look_up(authority)
    }

    fn connect_as_member<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let Security { secret, tls, .. } = &self.security;
            let (mut stream, mut binding) = (self.net.connect(authority).await?, None);
            if let Some(tls) = tls {
                let (secured, own) = tls.connect(authority, stream).await?;
                (stream, binding) = (secured, Some(own));
            }
            stream.write_all(MEMBER_PREFACE).await?;
            if let Some(secret) = secret {
                secret.prove(&mut stream, binding.as_ref()).await?;
            }
            Ok(stream)
        })
    }
}
