//! The guest code with which the pages on key-value stores, SQL, blobs and messaging begin.

/// Each guest contains a Python interpreter, which is slow to build and to compile.
mod extended {
    use std::fs;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpStream;
    use std::process::{Command, Stdio};

    use crate::manual::markdown::{code_blocks, code_spans};
    use crate::support::unused_port::unused_port;
    use crate::support::wait::{self, LIMIT};
    use crate::support::wasm_tool::WasmServer;
    use crate::support::{repository, tool};
    use crate::wasm::templates::{Author, Project};

    /// Creates the project of a page and saves its files. The steps are the page's first shell block.
    fn project(author: &Author, page: &str) -> Project {
        let page = fs::read_to_string(repository(page)).unwrap();
        let blocks = code_blocks(&page);
        let command = code_spans(blocks[0].introduction).find(|span| span.starts_with("bireme wasm ")).unwrap();
        let (command, name) = command.rsplit_once(' ').unwrap();
        // The printed steps install the version of componentize-py that the template needs.
        author.create(command, name);

        let dir = author.folder(name);
        let shell = blocks.iter().position(|block| block.info == "sh").unwrap();
        for block in &blocks[..shell] {
            fs::write(format!("{dir}/{}", code_spans(block.introduction).last().unwrap()), &block.text).unwrap();
            if let Some((_, link)) = block.introduction.split_once("](../../") {
                fs::copy(repository(link.split(')').next().unwrap()), format!("{dir}/wit/deps/copied.wit")).unwrap();
            }
        }

        author.tool.ok(&["build", &dir]);
        let steps = blocks[shell].text.replace("bireme wasm build", &format!("cd {name}"));
        Project { component: format!("{dir}/{name}.wasm"), steps: steps.lines().map(str::to_owned).collect() }
    }

    #[test]
    fn the_storage_examples_return_what_they_have_stored() {
        let author = Author::new();
        let projects = ["key-value", "sql", "blobs"].map(|page| project(&author, &format!("docs/wasm/{page}.md")));
        let output = author.follow(&projects);
        assert_eq!(output.matches("hello").count(), projects.len(), "{output}");
    }

    #[test]
    fn the_messaging_example_publishes_an_invoice_for_an_order() {
        let (author, port) = (Author::new(), unused_port());
        let component = project(&author, "docs/wasm/messaging.md").component;
        let mut nats = Command::new(tool("nats/nats-server"));
        nats.args(["--addr", "127.0.0.1", "--port", &port.to_string()]).stderr(Stdio::null());
        let _broker = WasmServer { process: nats.spawn().unwrap(), port };

        let config = author.folder("orders/runtime-config.toml");
        fs::write(&config, fs::read_to_string(&config).unwrap().replace("nats:4222", &format!("127.0.0.1:{port}")))
            .unwrap();
        assert!(wait::poll(LIMIT, || TcpStream::connect(("127.0.0.1", port)).ok()).is_some());
        let mut run = author.tool.command(&["run", "--subscribe", "orders.*", "--allow-publish", "invoices.>"]);
        run.args(["--runtime-config", &config, &component]).stderr(Stdio::piped());
        let mut worker = WasmServer { process: run.spawn().unwrap(), port };
        let mut log = BufReader::new(worker.process.stderr.take().unwrap()).lines().map(Result::unwrap);
        let is_subscribed = |line: &String| line.ends_with("subscribed to orders.*");
        // The broker listens already, so the first attempt decides.
        let outcome = log.find(|line| line.contains("subscribed to"));
        assert!(outcome.as_ref().is_some_and(is_subscribed), "{outcome:?}");

        let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.set_read_timeout(Some(LIMIT)).unwrap();
        client.write_all(b"CONNECT {}\r\nSUB invoices.new 1\r\nPUB orders.new 3\r\ntea\r\n").unwrap();
        assert!(BufReader::new(client).lines().any(|line| line.unwrap() == "invoice for tea"));
    }
}
