//! The flags that choose which values a preview hides. [`bellwether_formats::secrets`] finds the secrets.

use std::collections::BTreeMap;

use bellwether_formats::secrets;

/// Stands for a whole value.
pub(crate) const HIDDEN: &str = "(hidden)";

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Secrecy {
    /// Show the passwords, tokens and private keys that previews and messages otherwise hide
    #[arg(long)]
    show_secrets: bool,

    /// Hide all values in previews and messages, as for a folder of secrets
    #[arg(long, conflicts_with = "show_secrets")]
    hide_values: bool,
}

/// The parts that may be shown of an old and a new value, if either has a secret.
pub(crate) enum Masked {
    /// The values without the secrets in them. These have numbers, so that a comparison shows which of them change.
    Parts([Option<String>; 2]),
    /// A word for each value, which cannot be compared.
    Whole([Option<String>; 2]),
}

impl Secrecy {
    /// Whether a message about a file may not quote the value of this key.
    pub(crate) fn hides_key(self, key: &str) -> bool {
        self.hide_values || (!self.show_secrets && secrets::is_secret_name(key))
    }

    /// `None` if both values of the key can be shown as they are.
    pub(crate) fn mask(self, key: &str, values: [Option<&[u8]>; 2]) -> Option<Masked> {
        if self.show_secrets || values == [None, None] {
            return None;
        }
        let texts = values.map(|value| value.map(String::from_utf8_lossy));
        let whole = || {
            let word = |text: &str| {
                if self.hide_values || !secrets::tells_nothing(text) { HIDDEN } else { text.trim_ascii() }
                    .to_owned()
            };
            Some(Masked::Whole(texts.each_ref().map(|text| text.as_deref().map(word))))
        };
        if self.hide_values || texts.iter().flatten().any(|text| secrets::is_secret(key, text)) {
            return whole();
        }

        let mut numbers = BTreeMap::new();
        let mut hide = |secret: &str| {
            let next = numbers.len() + 1;
            format!("(hidden {})", numbers.entry(secret.to_owned()).or_insert(next))
        };
        let masked = texts.each_ref().map(|text| text.as_deref().map(|text| secrets::mask(text, &mut hide)));
        if numbers.is_empty() {
            return None;
        }
        // A mask must neither swallow the only difference, nor pass bytes off as text.
        let is_text = values.iter().flatten().all(|value| str::from_utf8(value).is_ok());
        if is_text && (masked[0] != masked[1] || values[0] == values[1]) {
            Some(Masked::Parts(masked))
        } else {
            whole()
        }
    }
}
