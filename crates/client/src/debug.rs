//! `Debug` for the handles. It ends up in logs, so it shows no password, token or value.

use std::fmt::{Debug, Formatter, Result};

use crate::internal::Download;
use crate::{
    Client, Held, KeptLease, Login, Observer, Pages, Registration, SharedView, Snapshot, View, Watch,
};

macro_rules! debug_by_getters {
    ($($handle:ident($($getter:ident),*);)+) => {$(
        impl Debug for $handle {
            fn fmt(&self, f: &mut Formatter<'_>) -> Result {
                f.debug_struct(stringify!($handle))
                    $(.field(stringify!($getter), &self.$getter()))*
                    .finish_non_exhaustive()
            }
        }
    )+};
}

debug_by_getters! {
    Client(endpoints);
    Download();
    Held(key, fencing_token, time_left);
    KeptLease(id, time_left);
    Login();
    Observer();
    Pages();
    Registration(error);
    SharedView(snapshot, error);
    Snapshot(revision);
    View(revision);
    Watch(revision);
}
