//! Loads a node's credentials: the cluster's secret, certificates, and keys for tokens.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "only the real process has these files"
)]

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use bellwether_base::env::{Jwt, Net, Secret, Security, Tls, random, target, tls};
use bellwether_base::text::require_decrypted;
use bellwether_node::config::{AuthToken, Certificates, Config};

/// An attacker could guess a shorter secret.
const MIN_SECRET_BYTES: usize = 16;

/// Reads the files, and creates those that a node makes by itself.
pub(crate) fn load(config: &Config) -> anyhow::Result<Security> {
    let secret = config.cluster_secret_file.as_deref().map(secret_in).transpose()?;
    make_certificate(config)?;
    let tls = Tls::load(&config.tls).map_err(anyhow::Error::msg)?;
    Ok(Security { secret, tls, tokens: tokens(config)? })
}

/// Fails if the node could not start with these files. Creates none of them.
pub fn check_files(config: &Config) -> anyhow::Result<()> {
    if let Some(file) = &config.cluster_secret_file {
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        if !matches!(file.try_exists(), Ok(false)) {
            secret_in(file)?;
        } else if !dir.is_dir() && !config.data_dir.starts_with(dir) {
            anyhow::bail!(
                "cannot create BELLWETHER_CLUSTER_SECRET_FILE {}: its directory is missing",
                file.display()
            );
        }
    }
    if !config.tls.is_auto {
        Tls::load(&config.tls).map_err(anyhow::Error::msg)?;
    }
    tokens(config).map(drop)
}

/// The network as a member uses it, with the secret and the certificates that exist already.
pub fn net_of_member(config: &Config) -> Arc<dyn Net> {
    let secret = config.cluster_secret_file.as_deref().filter(|file| file.exists());
    let secret = secret.and_then(|file| secret_in(file).ok());
    Security { secret, tls: Tls::load(&config.tls).ok().flatten(), ..Security::default() }.real_net()
}

/// The reasons for which clients or members will refuse this node's certificates.
pub fn certificate_warnings(config: &Config) -> Vec<String> {
    let tls = Tls::load(&config.tls).ok().flatten();
    tls.map(|tls| tls.warnings()).unwrap_or_default()
}

fn tokens(config: &Config) -> anyhow::Result<Option<Jwt>> {
    match &config.auth_token {
        AuthToken::Simple => Ok(None),
        AuthToken::Jwt(config) => Jwt::load(config).map(Some).map_err(anyhow::Error::msg),
    }
}

/// Reads the cluster's secret. If the file is missing, the node creates it, so users do not have to. If
/// several nodes share the directory, only one of them creates the file.
fn secret_in(file: &Path) -> anyhow::Result<Secret> {
    let failed = |error: io::Error| {
        anyhow::anyhow!("cannot read or create BELLWETHER_CLUSTER_SECRET_FILE {}: {error}", file.display())
    };
    // A link without a target may lead to a volume that is not there yet.
    if let Err(error) = fs::symlink_metadata(file) {
        if error.kind() != io::ErrorKind::NotFound {
            return Err(failed(error));
        }
        let secret = BASE64_STANDARD.encode(random::bytes::<32>()) + "\n";
        target::create_private_once(file, secret.as_bytes()).map_err(failed)?;
    }
    let secret = fs::read(file).map_err(failed)?;
    require_decrypted(&secret)
        .map_err(|why| anyhow::anyhow!("BELLWETHER_CLUSTER_SECRET_FILE {}: {why}", file.display()))?;
    let secret = secret.trim_ascii();
    anyhow::ensure!(
        secret.len() >= MIN_SECRET_BYTES,
        "BELLWETHER_CLUSTER_SECRET_FILE {}: a secret of {} bytes is too short; use at least {MIN_SECRET_BYTES} bytes, or delete the file, so that the node creates a new one",
        file.display(),
        secret.len()
    );
    Ok(Secret::of(secret))
}

/// Creates the certificate of `AUTO_TLS` if it is missing or expires soon.
fn make_certificate(config: &Config) -> anyhow::Result<()> {
    let Some(Certificates { cert, key, .. }) = config.tls.clients.as_ref().filter(|_| config.tls.is_auto)
    else {
        return Ok(());
    };
    if tls::is_still_valid(cert) {
        return Ok(());
    }
    let hosts = ["localhost", "127.0.0.1", "::1", config.name.as_str(), config.listen.as_str()];
    let issued = tls::issue::self_signed(config.name.as_str(), &hosts.map(str::to_owned))?;
    issued.store(cert, key)?;
    tracing::info!("Created a self-signed certificate: {}", cert.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_is_made_up_for_a_link_whose_target_is_missing() {
        let dir = tempfile::tempdir().expect("a directory");
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        std::os::unix::fs::symlink(&file, &link).expect("a link");
        assert!(secret_in(&link).is_err() && !file.exists());
        assert!(secret_in(&file).is_ok() && secret_in(&link).is_ok());
    }
}
