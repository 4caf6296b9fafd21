//! The config and the history of the resulting image.

use super::*;

const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[test]
fn every_instruction_reaches_the_config_and_the_history() {
    let text = r#"FROM scratch
        MAINTAINER A <a@example.com>
        ENV B=1 A="x y"
        ENV B two  words
        LABEL "a.b"=$A replaced=1
        USER app:staff
        WORKDIR /srv/
        WORKDIR ../app
        ARG PORTS="53/UDP 8000-8001"
        EXPOSE 80 $PORTS
        VOLUME ["/data", "/logs"]
        STOPSIGNAL SIGRTMIN+3
        HEALTHCHECK --interval=1m30s --timeout=0.5s --retries=3 CMD curl -f $URL
        SHELL ["/bin/bash", "-ec"]
        CMD echo "$A"
        ENTRYPOINT ["/init"]"#;
    let plan = plan_with(text, &Options { labels: pairs(&[("replaced", "2")]).into_iter().collect(), ..options() });

    let config = json!({
        "User": "app:staff",
        "ExposedPorts": {"53/udp": {}, "80/tcp": {}, "8000/tcp": {}, "8001/tcp": {}},
        "Env": [PATH, "B=two  words", "A=x y"],
        "Entrypoint": ["/init"],
        "Cmd": ["/bin/bash", "-ec", "echo \"$A\""],
        "ArgsEscaped": true,
        "Volumes": {"/data": {}, "/logs": {}},
        "WorkingDir": "/app",
        "Labels": {"a.b": "x y", "replaced": "2"},
        "StopSignal": "SIGRTMIN+3",
        "Healthcheck": {"Test": ["CMD-SHELL", "curl -f $URL"], "Interval": 90_000_000_000_u64, "Timeout": 500_000_000, "Retries": 3},
        "Shell": ["/bin/bash", "-ec"],
    });
    assert_eq!(
        document(&plan),
        json!({"author": "A <a@example.com>", "os": "linux", "architecture": "amd64", "config": config})
    );
    assert_eq!(steps(&plan)[6].action, Action::MakeDirectory { path: "/app".into(), owner: "app:staff".into() });

    let expected = [
        "MAINTAINER A <a@example.com>",
        "ENV B=1 A=x y",
        "ENV B=two  words",
        "LABEL a.b=x y replaced=1",
        "USER app:staff",
        "WORKDIR /srv",
        "WORKDIR /app",
        "ARG PORTS=53/UDP 8000-8001",
        "EXPOSE [53/udp 8000/tcp 8001/tcp 80/tcp]",
        "VOLUME [/data /logs]",
        "STOPSIGNAL SIGRTMIN+3",
        "HEALTHCHECK {Test:[CMD-SHELL curl -f $URL] Interval:1m30s Timeout:500ms StartPeriod:0s StartInterval:0s Retries:3}",
        "SHELL [/bin/bash -ec]",
        r#"CMD ["/bin/bash" "-ec" "echo \"$A\""]"#,
        r#"ENTRYPOINT ["/init"]"#,
    ];
    assert_eq!(history(&plan), expected);
}

#[test]
fn the_base_config_is_inherited_without_its_build_details() {
    let base = json!({
        "os": "linux", "architecture": "arm64", "variant": "v8", "created": "2020-01-01T00:00:00Z", "container": "c",
        "container_config": {}, "docker_version": "20", "parent": "p", "comment": "c", "rootfs": {}, "history": [{}],
        "config": {"Hostname": "h", "Image": "i", "Env": ["A=1"], "Cmd": ["sh"], "User": "app", "WorkingDir": "/app/", "Labels": null},
    });
    let plan = try_plan("FROM --platform=linux/arm64 base\nRUN true", &options(), &base).unwrap();
    let config = json!({"Env": ["A=1", PATH], "Cmd": ["sh"], "User": "app", "WorkingDir": "/app"});
    assert_eq!(document(&plan), json!({"os": "linux", "architecture": "arm64", "config": config}));
    assert_eq!((last_run(&plan).user.as_str(), last_run(&plan).working_directory.as_str()), ("app", "/app"));
}

#[test]
fn odd_base_configs_count_as_empty() {
    let odd = json!({"os": 1, "config": {"Env": [null], "Cmd": 1, "Labels": [], "Healthcheck": "", "OnBuild": {}}});
    for base in [json!({}), json!({"config": null}), odd] {
        let plan = try_plan("FROM base", &options(), &base).unwrap();
        assert_eq!(document(&plan), json!({"os": "linux", "architecture": "amd64", "config": {"Env": [PATH]}}));
    }
}

#[test]
fn scratch_takes_the_platform_of_its_stage() {
    let config = json!({"Env": [PATH], "WorkingDir": "/"});
    assert_eq!(
        document(&plan("FROM --platform=wasi/wasm scratch")),
        json!({"os": "wasi", "architecture": "wasm", "config": config})
    );
}

#[test]
fn entrypoint_resets_an_inherited_command() {
    let config = |text| document(&plan(text))["config"].clone();
    assert_eq!(config("FROM base AS a\nCMD [\"a\"]\nFROM a\nENTRYPOINT [\"b\"]").get("Cmd"), None);
    assert_eq!(config("FROM base\nENTRYPOINT [\"a\"]\nENTRYPOINT []").get("Entrypoint"), None);
    assert_eq!(config("FROM base\nCMD ['a']")["Cmd"], json!(["/bin/sh", "-c", "['a']"]));
    assert_eq!(config("FROM base\nHEALTHCHECK none")["Healthcheck"], json!({"Test": ["NONE"]}));
}
