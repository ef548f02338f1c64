//! The validity period of a certificate, and the time at which it is due for renewal.

pub(super) const DAY_SECONDS: i64 = 24 * 60 * 60;
/// The warning comes this early, because a manual renewal takes time.
const DUE_SECONDS: i64 = 30 * DAY_SECONDS;
const URGENT_SECONDS: i64 = 7 * DAY_SECONDS;

/// The validity period of a certificate, in seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

impl Validity {
    pub fn lifetime_seconds(self) -> i64 {
        self.not_after.saturating_sub(self.not_before)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    NotDue,
    Due,
    /// The certificate has expired, or is about to.
    Urgent,
}

impl Renewal {
    /// Automatic issuers renew a certificate when a third of its lifetime is left, so it is not due before a quarter.
    pub fn of(left_seconds: i64, lifetime_seconds: i64) -> Self {
        if left_seconds <= URGENT_SECONDS.min(lifetime_seconds / 10).max(0) {
            Self::Urgent
        } else if left_seconds <= DUE_SECONDS.min(lifetime_seconds / 4) {
            Self::Due
        } else {
            Self::NotDue
        }
    }
}
