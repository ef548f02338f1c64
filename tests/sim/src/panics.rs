//! Reports panics of a node's tasks. tokio would hide these panics, but they must fail the history.

use std::cell::RefCell;
use std::sync::Once;

/// The hook belongs to the process, and the recorded panic to the thread.
static HOOK: Once = Once::new();

thread_local! {
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Forgets the recorded panic of this thread, and starts to listen.
pub fn listen() {
    FIRST.set(None);
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            FIRST.with_borrow_mut(|first| {
                first.get_or_insert_with(|| info.to_string());
            });
            before(info);
        }));
    });
}

/// The first panic on this thread since [`listen`].
pub fn first() -> Option<String> {
    FIRST.with_borrow(Clone::clone)
}
