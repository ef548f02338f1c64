//! The Tab key in real shells. After it, Enter must read exactly the key, and run nothing else.

use super::user::User;

/// Each key, with what the user types before the Tab key.
const KEYS: [(&str, &str); 17] = [
    ("app/port", "app/p"),
    ("user:anna", "user:a"),
    ("env=prod", "env=p"),
    ("me@host", "me@h"),
    ("with space", "wi"),
    ("two words here", "two\\ w"),
    ("it's", "it"),
    ("semi;touch ran", "se"),
    ("dollar$(touch ran)`touch ran`", "do"),
    ("glob*?[a]{b,c}!!~#", "gl"),
    ("redirect>ran|&", "re"),
    ("back\\slash\"", "ba"),
    ("größe", "grö"),
    ("single '; touch ran; '", "'single "),
    ("quoted \"$(touch ran)!x\"", "\"qu"),
    ("colon:'a b'", "colon:'"),
    ("$HOME", "\\$"),
];

const ATTEMPTS: u32 = 10;

async fn completes(shell: &str, flags: &str, load: &str) {
    let user = User::new().await;
    user.run_ok(&format!("command -v {shell}")).await;
    for (number, (key, _)) in KEYS.iter().enumerate() {
        user.put(key, &format!("\"value {number}\"")).await;
    }
    user.put("line\n;touch ran", "0").await;
    user.put("linen", "\"only this\"").await;

    let mut terminal = user.terminal(&format!("exec {shell} {flags}"));
    terminal.press(&format!("{load}; printf 'load%s\\n' ed\n")).await;
    terminal.until("loaded").await;
    let mut check = async |typed: &str, value: &str| {
        // On a busy machine, the node may answer too late for a completion.
        for attempt in 1.. {
            terminal.press(&format!("bellwether {typed} > out; printf 'end%s\\n' ed\n")).await;
            let screen = terminal.until("ended").await;
            assert!(!user.path("ran").exists(), "{typed}: {screen}");
            if user.read("out").trim() == value {
                break;
            }
            assert!(attempt < ATTEMPTS && user.read("out").is_empty(), "{typed}: {screen}");
        }
    };
    for (number, (_, typed)) in KEYS.iter().enumerate() {
        check(&format!("get {typed}\t"), &format!("\"value {number}\"")).await;
    }
    check("get line\t", "\"only this\"").await;
    // Commands and flags complete, and no space follows a prefix.
    check("ge\t--linea\tap\t\t", "\"value 0\"").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_bash() {
    completes("bash", "--norc -i", "source <(bellwether completions bash)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zsh: .ci/full clients"]
async fn in_zsh() {
    completes("zsh", "-f -i", "autoload compinit; compinit -u -D; source <(bellwether completions zsh)")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fish: .ci/full clients"]
async fn in_fish() {
    completes("fish", "--no-config -i", "bellwether completions fish | source").await;
}
