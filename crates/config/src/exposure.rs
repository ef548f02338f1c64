//! How far the settings open a node to those who have no credentials.

use super::{Config, ListenAddress, ListenUrl};

/// Who has chosen the value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChosenBy {
    Nobody,
    /// The image, in a variable that begins with `BELLWETHER_DEFAULT_`.
    Package,
    Operator,
}

impl Config {
    /// Whether the operator has opened the whole node: with `LISTEN`, or with a client URL on all addresses. A client URL
    /// on one address opens only itself, because the machine may be in other networks, too.
    pub fn is_opened(&self) -> bool {
        let is_port_open = self.listen_chosen_by == ChosenBy::Operator
            && !self.listens_on_loopback()
            && !self.separates_clients();
        let is_everywhere =
            |address: &ListenAddress| matches!(address, ListenAddress::Tcp(at) if at.ip().is_unspecified());
        is_port_open || self.listeners.clients.iter().any(|url| is_everywhere(&url.address))
    }

    /// Whether `PORT` is in protected mode: it listens beyond loopback only for the sake of members, and refuses
    /// clients on other machines while authentication is off.
    pub fn is_protected(&self) -> bool {
        self.listen_chosen_by == ChosenBy::Nobody
            && !self.listens_on_loopback()
            && !self.separates_clients()
            && !self.is_opened()
    }

    /// Whether protected mode leaves clients on other machines no address of this node.
    pub fn keeps_clients_out(&self) -> bool {
        self.is_protected() && !self.listeners.clients.iter().any(ListenUrl::is_beyond_loopback)
    }

    /// Whether a client can prove who it is with a certificate.
    pub fn verifies_clients(&self) -> bool {
        self.tls.clients.as_ref().is_some_and(|clients| clients.trusted_ca.is_some())
    }

    /// Whether members must prove what they are, with the cluster secret or with a certificate.
    pub fn verifies_members(&self) -> bool {
        let has_ca = self.tls.members.as_ref().is_some_and(|members| members.trusted_ca.is_some());
        self.cluster_secret_file.is_some() || has_ca
    }

    /// Whether every client could act as a member, because both use one port and members prove nothing. Such a node
    /// has either other members or authentication, never both.
    pub fn lets_clients_pose_as_members(&self) -> bool {
        !self.verifies_members() && !self.separates_clients()
    }
}

#[cfg(test)]
mod tests {
    use crate::WrittenSettings;

    #[test]
    fn only_the_operator_opens_a_node() {
        const SECRET: (&str, &str) = ("CLUSTER_SECRET_FILE", "secret");
        const SEPARATE: (&str, &str) = ("ADVERTISE_CLIENT_URLS", "http://localhost:1");
        const LOCAL_CLIENTS: (&str, &str) = ("LISTEN_CLIENT_URLS", "http://127.0.0.1:1,unix://socket");
        // Whether the node is protected, and whether it is opened.
        for (variables, expected) in [
            (&[][..], (false, false)),
            (&[SECRET], (true, false)),
            (&[("DEFAULT_CLUSTER_SECRET_FILE", "secret")], (true, false)),
            (&[SECRET, ("ADVERTISE_URL", "http://node-1:4000")], (true, false)),
            (&[SECRET, LOCAL_CLIENTS], (true, false)),
            (&[SECRET, ("LISTEN_CLIENT_URLS", "http://192.0.2.1:1")], (true, false)),
            (&[SECRET, ("DEFAULT_LISTEN", "")], (true, false)),
            (&[SECRET, ("DEFAULT_LISTEN", "::")], (false, false)),
            (&[SECRET, ("LISTEN", "127.0.0.1")], (false, false)),
            (&[("LISTEN", "::"), LOCAL_CLIENTS, SEPARATE], (false, false)),
            (&[SECRET, ("LISTEN", "::"), ("DEFAULT_LISTEN", "::")], (false, true)),
            (&[SECRET, ("LISTEN_CLIENT_URLS", "http://0.0.0.0:1")], (false, true)),
        ] {
            let mut written = WrittenSettings::default();
            let prefixed = |(name, value): &(&str, &str)| (format!("BELLWETHER_{name}").into(), value.into());
            written.add_environment(variables.iter().map(prefixed));
            let (_, config) = written.resolve().expect("valid");
            assert_eq!((config.is_protected(), config.is_opened()), expected, "{variables:?}");
        }
    }
}
