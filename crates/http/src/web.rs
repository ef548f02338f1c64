//! The files of the page, from `web`. A node serves each file separately (`page`). A recording
//! contains all files in one, which any browser can play without a cluster.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use include_dir::{Dir, File, include_dir};
use serde_json::{Map, json};

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../web");

pub(crate) const INDEX: &str = "index.html";

/// The content security policy of a recording: it runs only the scripts that it contains, and connects to
/// nothing.
const RECORDING_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline' data:; \
                                style-src 'unsafe-inline'; img-src data:; base-uri 'none'; form-action 'none'";

pub fn file(name: &str) -> Option<&'static [u8]> {
    FILES.get_file(name).map(File::contents)
}

/// The page as one file that plays `events`: the events of the nodes (`GET /v1/events`), one JSON object per
/// line.
pub fn recording(events: &str) -> String {
    let mut page = String::new();
    let index = text(INDEX);
    for line in index.lines() {
        let tag = line.trim();
        if let Some(name) = between(tag, r#"<link rel="stylesheet" href="ui/"#, r#"">"#) {
            page += &format!("<style>\n{}</style>", text(name));
        } else if let Some(name) = between(tag, r#"<script src="ui/"#, r#""></script>"#) {
            page += &format!("<script>\n{}</script>", text(name));
        } else if let Some(name) = between(tag, r#"<script type="module" src="ui/"#, r#""></script>"#) {
            // The text of an event must not end the element that contains it.
            let events = events.replace('<', r"\u003c");
            page += &format!(r#"<script type="text/plain" id="recording">{events}</script>"#);
            page += &format!(r#"<script type="importmap">{}</script>"#, modules());
            page += &format!(r#"<script type="module">import "page/{name}";</script>"#);
        } else {
            page += line;
        }
        page.push('\n');
        if tag.starts_with("<meta charset") {
            page += &format!(r#"<meta http-equiv="Content-Security-Policy" content="{RECORDING_POLICY}">"#);
        }
    }
    page
}

/// An import map, because modules inside a single file cannot be found by relative paths.
fn modules() -> String {
    let scripts = names().filter(|name| name.ends_with(".js"));
    let module = |name: &str| {
        // Folders are not nested, so `../` always leads to the top.
        let folder = name.rfind('/').map_or("", |slash| &name[..=slash]);
        let script = text(name)
            .replace(r#"from "./"#, &format!(r#"from "page/{folder}"#))
            .replace(r#"from "../"#, r#"from "page/"#);
        let address = format!("data:text/javascript;base64,{}", BASE64_STANDARD.encode(script));
        (format!("page/{name}"), json!(address))
    };
    json!({ "imports": scripts.map(module).collect::<Map<_, _>>() }).to_string()
}

/// The paths of all files: those at the top, and those in the folder of each screen.
pub fn names() -> impl Iterator<Item = &'static str> {
    FILES.files().chain(FILES.dirs().flat_map(Dir::files)).filter_map(|file| file.path().to_str())
}

fn text(name: &str) -> &'static str {
    FILES.get_file(name).and_then(File::contents_utf8).unwrap_or_default()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.strip_prefix(start)?.strip_suffix(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys, values and names may contain any text, and the page must never interpret it as HTML.
    #[test]
    fn the_page_makes_no_html_of_text() {
        for name in names() {
            let text = text(name);
            for word in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
                assert!(!text.contains(word), "{name} has {word}");
            }
        }
    }

    #[test]
    fn a_recording_needs_nothing_from_elsewhere() {
        let page = recording(r#"{"say":"</script><script>alert(1)"}"#);
        assert!(page.contains(r#"{"say":"\u003c/script>\u003cscript>alert(1)"}"#));
        for missing in [r#"="ui/"#, r#"from "./"#] {
            assert!(!page.contains(missing), "{missing}");
        }
        assert!(page.contains(r#"import "page/main.js""#));
    }

    #[test]
    fn a_recording_has_every_module_that_is_imported() {
        let map: serde_json::Value = serde_json::from_str(&modules()).expect("JSON");
        let modules = map["imports"].as_object().expect("an object");
        assert!(modules.contains_key("page/shared/cluster.js"));

        for (name, address) in modules {
            let (_, encoded) = address.as_str().expect("text").split_once(',').expect("a data URL");
            let script = String::from_utf8(BASE64_STANDARD.decode(encoded).expect("Base64")).expect("UTF-8");
            for (_, imported) in
                script.lines().filter_map(|line| line.strip_suffix("\";")?.split_once(" from \""))
            {
                assert!(modules.contains_key(imported), "{name} imports {imported}");
            }
        }
    }
}
