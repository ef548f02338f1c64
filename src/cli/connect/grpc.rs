//! Connects to nodes through etcd's API.

use std::sync::Arc;

use bellwether_load::target::Address;
use http::HeaderValue;

use crate::cli::Failure;
use crate::cli::connect::endpoints::Access;

/// The addresses of the nodes. The password is exchanged for a token, because comparing it with every request
/// is slow.
pub async fn addresses(access: &Access) -> Result<Vec<Address>, Failure> {
    let token = access.log_in().await?.map(|(_, token)| token).or_else(|| access.token.clone());
    let token = token.map(HeaderValue::try_from).transpose().map_err(Failure::error)?;
    let speaks_tls = access.urls.iter().any(|url| url.starts_with("https://"));
    let tls = speaks_tls.then(|| access.tls.config()).transpose()?.map(Arc::new);
    Address::parse_all_for(&access.urls, &bellwether_load::target::Access { tls, token })
        .map_err(Failure::usage)
}
