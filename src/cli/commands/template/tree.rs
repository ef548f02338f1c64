//! A folder as one nested value of a template.

use bellwether_base::document::{Nesting, Place};
use bellwether_client::{KeyValue, Value};

type TemplateValue = minijinja::Value;

/// `keys` are in their order. Fails where an export would, and names the key.
pub(super) fn of(
    folder: &str,
    keys: &[KeyValue],
    shown: &dyn Fn(&Value) -> TemplateValue,
) -> Result<TemplateValue, String> {
    let mut nesting = Nesting::default();
    // The open objects, each with its name and its fields so far. The first is the folder itself.
    let mut open = vec![("", Vec::new())];
    for KeyValue { key, value, .. } in keys {
        let (Ok(name), Ok(_)) =
            (str::from_utf8(&key.as_bytes()[folder.len()..]), str::from_utf8(value.as_bytes()))
        else {
            return Err(format!("the key \"{key}\" or its value is not text"));
        };
        let Place { closed, opened, name } = nesting.place(name).map_err(|keys| keys.describe(""))?;
        close(&mut open, closed);
        open.extend(opened.into_iter().map(|name| (name, Vec::new())));
        add(&mut open, name, shown(value));
    }
    close(&mut open, nesting.depth());
    Ok(TemplateValue::from_pairs(open.remove(0).1))
}

type Object<'a> = (&'a str, Vec<(&'a str, TemplateValue)>);

fn add<'a>(open: &mut [Object<'a>], name: &'a str, value: TemplateValue) {
    open.last_mut().expect("the folder stays open").1.push((name, value));
}

fn close(open: &mut Vec<Object<'_>>, objects: usize) {
    for _ in 0..objects {
        let (name, fields) = open.pop().expect("only open objects are closed");
        add(open, name, TemplateValue::from_pairs(fields));
    }
}
