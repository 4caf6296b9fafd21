//! `RUN`: its forms, here-documents and mounts.

use dockerfile::plan::{Mount, Network, Permissions, Sharing, Source};

use super::*;

fn mounts(flags: &str) -> Vec<Mount> {
    last_run(&plan(format!("FROM base AS a\nFROM a\nWORKDIR /app\nARG ID=7\nRUN {flags} true"))).mounts
}

fn root(mode: u32) -> Permissions {
    Permissions { uid: 0, gid: 0, mode }
}

#[test]
fn commands_are_not_expanded_except_for_display() {
    let plan = stage("ENV A=1\nRUN --network=none --security=insecure echo \"$A\" '$A' ${B:-x} $(pwd)");
    let run = last_run(&plan);
    assert_eq!(run.argv, ["/bin/sh", "-c", "echo \"$A\" '$A' ${B:-x} $(pwd)"]);
    assert_eq!((run.network, run.is_privileged, run.working_directory.as_str()), (Some(Network::None), true, "/"));
    assert_eq!(steps(&plan)[1].text, "RUN --network=none --security=insecure echo \"1\" '$A' ${B:-x} $(pwd)");

    assert_eq!(last_run(&stage(r#"RUN ["echo", "$A", "<<EOF"]"#)).argv, ["echo", "$A", "<<EOF"]);
    assert_eq!(last_run(&stage("RUN [ -f a ] && echo ${#A}")).argv[2], "[ -f a ] && echo ${#A}");
}

#[test]
fn a_document_alone_is_the_command() {
    let plan = stage("RUN <<-EOF\n\techo $A\n\t# comment \\\n\tEOF");
    assert_eq!(last_run(&plan).argv, ["/bin/sh", "-c", "echo $A\n# comment \\\n"]);
    assert_eq!((steps(&plan)[0].text.as_str(), steps(&plan)[0].lines.last), ("RUN <<-EOF (echo $A...)", 5));
}

#[test]
fn a_document_with_a_shebang_is_a_program_below_dev_pipes() {
    let run = last_run(&stage("RUN <<'../x'\n#!/usr/bin/env python3\nprint()\n../x"));
    assert_eq!(run.argv, ["/bin/sh", "-c", "/dev/pipes/x"]);
    assert_eq!(run.script.unwrap(), b"#!/usr/bin/env python3\nprint()\n");
}

#[test]
fn other_documents_are_passed_to_the_shell() {
    let commands = [
        "cat <<A >a && python3 3<<-\"B\"\none\nA\n\ttwo\nB",
        "cat << EOF > a\nFROM x\nEOF",
        "echo '<<A' \"<<B\" \\<<C <<<D",
        "echo $((1 << 4))",
    ];
    for command in commands {
        assert_eq!(last_run(&stage(&format!("RUN {command}"))).argv[2], command);
    }
}

#[test]
fn bind_and_tmpfs_mounts_have_defaults_and_aliases() {
    assert_eq!(
        mounts("--mount=target=. --mount=from=A,src=../out,dst=/$ID,rw --mount=type=tmpfs,destination=t,size=1.5m"),
        [
            Mount::Bind { target: "/app".into(), from: Source::Main, source: "/".into(), read_only: true },
            Mount::Bind { target: "/7".into(), from: Source::Stage(0), source: "/out".into(), read_only: false },
            Mount::Tmpfs { target: "/app/t".into(), size: Some(3 << 19) },
        ]
    );
    assert!(matches!(&mounts(r#"--mount='"target=/a,b c"'"#)[..], [Mount::Bind { target, .. }] if target == "/a,b c"));
}

#[test]
fn cache_mounts_are_named_after_their_target() {
    let cache = |id: &str, sharing, permissions| {
        let (target, source) = ("/c".into(), "/".into());
        Mount::Cache { target, id: id.into(), sharing, read_only: false, from: Source::Scratch, source, permissions }
    };
    assert_eq!(mounts("--mount=type=cache,target=/c/"), [cache("/c", Sharing::Shared, root(0o755))]);
    assert_eq!(
        mounts("--mount=target=/c,id=go-$ID,sharing=locked,uid=$ID,mode=0700,type=cache"),
        [cache("go-7", Sharing::Locked, Permissions { uid: 7, gid: 0, mode: 0o700 })]
    );
}

#[test]
fn secrets_are_files_or_variables() {
    let secret = |target: Option<&str>, env: Option<&str>, required| {
        let (target, env) = (target.map(Into::into), env.map(Into::into));
        [Mount::Secret { id: "npm".into(), target, env, required, permissions: root(0o400) }]
    };
    assert_eq!(mounts("--mount=type=secret,id=npm"), secret(Some("/run/secrets/npm"), None, false));
    assert_eq!(mounts("--mount=type=secret,target=npm,required"), secret(Some("/app/npm"), None, true));
    assert_eq!(mounts("--mount=type=secret,id=npm,env=T"), secret(None, Some("T"), false));
    assert_eq!(
        steps(&stage("RUN --mount=type=secret,id=a,env=T echo $T"))[0].text,
        "RUN --mount=type=secret,id=a,env=T echo ****"
    );
}

#[test]
fn the_first_ssh_mount_is_the_agent() {
    let plan = stage("RUN --mount=type=ssh --mount=type=ssh,id=work true");
    let ssh = |id: &str, target: &str| Mount::Ssh {
        id: id.into(),
        target: target.into(),
        required: false,
        permissions: root(0o600),
    };
    assert_eq!(
        last_run(&plan).mounts,
        [ssh("default", "/run/buildkit/ssh_agent.0"), ssh("work", "/run/buildkit/ssh_agent.1")]
    );
    assert_eq!(variable(&plan, "SSH_AUTH_SOCK").unwrap(), "/run/buildkit/ssh_agent.0");
}

#[test]
fn invalid_flags_of_run_are_refused() {
    assert_refused(&[
        ("RUN --mount=type=cach,target=/a true", "unsupported mount type \"cach\" (did you mean cache?)"),
        ("RUN --mount=traget=/a true", "unexpected key 'traget' in 'traget=/a' (did you mean target?)"),
        ("RUN --mount=target=/a/.. true", "invalid mount target \"/\""),
        ("RUN --mount=target=/a,uid=1 true", "unexpected key 'uid' for mount type 'bind'"),
        ("RUN --mount=type=secret true", "invalid secret mount"),
        ("RUN --mount=type=tmpfs,target=/a,size=big true", "invalid value for size: big"),
        ("RUN --network=bridge true", "invalid network mode \"bridge\""),
        ("RUN []", "RUN requires at least one argument"),
    ]);
}
