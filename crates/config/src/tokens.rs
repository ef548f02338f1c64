//! `AUTH_TOKEN`: the kind of token that a login returns, in the same form as in etcd.

use std::str::FromStr;
use std::time::Duration;

use super::JwtConfig;

/// The default of etcd.
const DEFAULT_TTL: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AuthToken {
    /// Tokens that only the members understand.
    #[default]
    Simple,
    /// JSON Web Tokens, which other systems can also make and read.
    Jwt(JwtConfig),
}

impl FromStr for AuthToken {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let example = "write simple, or jwt,sign-method=ES256,pub-key=FILE,priv-key=FILE,ttl=5m";
        match text.split_once(',').unwrap_or((text, "")) {
            ("simple", "") => return Ok(Self::Simple),
            ("jwt", _) => {}
            _ => return Err(format!("{text:?} is not a valid kind of token; {example}")),
        }
        let (mut method, mut public_key, mut private_key, mut ttl) = (None, None, None, DEFAULT_TTL);
        for option in text.split(',').skip(1) {
            let (name, value) =
                option.split_once('=').ok_or_else(|| format!("{option:?} has no value; {example}"))?;
            let bad = || format!("{value:?} is not a valid {name}; {example}");
            match name.trim() {
                "sign-method" => method = Some(value.parse().map_err(|_| bad())?),
                "pub-key" => public_key = Some(value.into()),
                "priv-key" => private_key = Some(value.into()),
                "ttl" => {
                    ttl = bellwether_base::duration::parse(value)
                        .filter(|ttl| ttl.as_secs() > 0)
                        .ok_or_else(bad)?
                }
                _ => return Err(format!("unknown option {name:?}; {example}")),
            }
        }
        let method = method.ok_or_else(|| format!("sign-method is missing; {example}"))?;
        Ok(Self::Jwt(JwtConfig { method, public_key, private_key, ttl }))
    }
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::Algorithm;

    use super::*;

    #[test]
    fn the_setting_has_the_same_form_as_in_etcd() {
        assert_eq!("simple".parse(), Ok(AuthToken::Simple));
        let jwt = "jwt,pub-key=a.pub,priv-key=a.key,sign-method=RS256,ttl=10m".parse();
        let (public_key, private_key) = (Some("a.pub".into()), Some("a.key".into()));
        let ttl = Duration::from_secs(600);
        assert_eq!(
            jwt,
            Ok(AuthToken::Jwt(JwtConfig { method: Algorithm::RS256, public_key, private_key, ttl }))
        );
        for (bad, why) in [
            ("", "simple"),
            ("jwt", "sign-method"),
            ("jwt,sign-method=none", "\"none\""),
            ("jwt,sign-method=ES256,ttl=0s", "ttl"),
            ("jwt,sign-method=ES256,key=x", "\"key\""),
        ] {
            assert!(bad.parse::<AuthToken>().expect_err(bad).contains(why), "{bad}");
        }
    }
}
