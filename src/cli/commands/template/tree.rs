//! A folder as one nested value of a template.

use bellwether_client::{Key, Value};
use bellwether_formats::{FileFormat, Writer};

type TemplateValue = minijinja::Value;

/// `keys` are in their order, with their names in the folder. Fails where an export would, and names the key.
pub(super) fn of(
    keys: &[(Key, Value)],
    shown: &dyn Fn(&Value) -> TemplateValue,
) -> Result<TemplateValue, String> {
    // The export only checks the keys. Parsed from its text, the value 1.10 would lose a digit that `get` keeps.
    let mut export = Writer::new(FileFormat::Json, false);
    let mut fields = Vec::new();
    for (name, value) in keys {
        export.add(name, value, None, &mut String::new()).map_err(|problem| problem.message)?;
        fields.push((name.as_str().expect("an export has only text"), shown(value)));
    }
    Ok(nested(&fields))
}

fn nested(fields: &[(&str, TemplateValue)]) -> TemplateValue {
    fn parent<'a>((name, _): &(&'a str, TemplateValue)) -> Option<&'a str> {
        name.split_once('/').map(|(parent, _)| parent)
    }

    // In their order, all keys below `a/` follow each other.
    let groups = fields.chunk_by(|one, other| parent(one).is_some() && parent(one) == parent(other));
    TemplateValue::from_pairs(groups.map(|group| {
        let Some(parent) = parent(&group[0]) else { return group[0].clone() };
        let inner = group.iter().map(|(name, value)| (&name[parent.len() + 1..], value.clone()));
        (parent, nested(&Vec::from_iter(inner)))
    }))
}
