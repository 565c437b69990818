//! Default environment variables of containers.

/// Adds the missing defaults: PATH (containerd's `WithDefaultPathEnv`), HOSTNAME (CRI), HOME (runc), and TERM with a
/// terminal.
pub(super) fn complete_env(given: &[String], home: Option<&str>, hostname: &str, tty: bool) -> Vec<String> {
    let mut env = given.to_vec();
    add_if_absent(&mut env, "PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    add_if_absent(&mut env, "HOSTNAME", hostname);
    if tty {
        add_if_absent(&mut env, "TERM", "xterm");
    }
    // runc also replaces an empty value.
    env.retain(|entry| entry != "HOME=");
    add_if_absent(&mut env, "HOME", home.unwrap_or("/"));
    env
}

/// Adds `name=value` unless `name` is already set.
pub(super) fn add_if_absent(env: &mut Vec<String>, name: &str, value: &str) {
    let is_set = env.iter().any(|e| e.split_once('=').is_some_and(|(n, _)| n == name));
    if !is_set {
        env.push(format!("{name}={value}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_do_not_override_given_variables() {
        let given = ["FOO=1".to_owned(), "HOME=/srv".to_owned()];
        assert_eq!(
            complete_env(&given, Some("/root"), "db-0", true),
            [
                "FOO=1",
                "HOME=/srv",
                "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                "HOSTNAME=db-0",
                "TERM=xterm",
            ]
        );
        assert_eq!(
            complete_env(&["PATH=/b".to_owned()], None, "x", false),
            ["PATH=/b", "HOSTNAME=x", "HOME=/"]
        );
    }
}
