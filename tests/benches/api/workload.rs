//! Number of requests and objects in a run.

/// Numbers of concurrent clients.
pub(crate) const CLIENTS: [usize; 3] = [1, 16, 64];

/// A part of the measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Pods,
    ConfigMaps,
    Custom,
    Watches,
    Flood,
    Admission,
}

/// Size of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// The only part to measure; `None` for all.
    pub(crate) part: Option<Part>,
    /// Stored pods while lists are read.
    pub(crate) pods: usize,
    /// Single reads for each number of clients.
    pub(crate) reads: usize,
    /// Lists for each way of reading them.
    pub(crate) lists: usize,
    /// Writes for each number of clients.
    pub(crate) writes: usize,
    /// Numbers of concurrent watchers.
    pub(crate) watchers: [usize; 2],
    /// Writes whose delay until each watcher gets them is measured.
    pub(crate) paced: usize,
    /// Events that all watchers together get at full speed.
    pub(crate) deliveries: usize,
    /// Definitions of custom resources.
    pub(crate) definitions: usize,
    /// Writes to the disk.
    pub(crate) syncs: usize,
}

impl Workload {
    /// A full run.
    const FULL: Self = Self {
        part: None,
        pods: 10_000,
        reads: 10_000,
        lists: 20,
        writes: 3_000,
        watchers: [1_000, 10_000],
        paced: 40,
        deliveries: 1_000_000,
        definitions: 1_000,
        syncs: 500,
    };
    /// A short run, which only shows that the benchmark works.
    const QUICK: Self = Self {
        part: None,
        pods: 400,
        reads: 200,
        lists: 3,
        writes: 100,
        watchers: [20, 200],
        paced: 5,
        deliveries: 10_000,
        definitions: 20,
        syncs: 20,
    };

    /// Whether a part is to be measured.
    pub(crate) fn includes(&self, part: Part) -> bool {
        self.part.is_none_or(|only| only == part)
    }

    pub(crate) fn from_arguments(arguments: &[String]) -> anyhow::Result<Self> {
        let mut workload = Self::FULL;
        for argument in arguments {
            let part = match argument.as_str() {
                "--quick" => {
                    workload = Self { part: workload.part, ..Self::QUICK };
                    continue;
                }
                "--part=pods" => Part::Pods,
                "--part=configmaps" => Part::ConfigMaps,
                "--part=custom" => Part::Custom,
                "--part=watches" => Part::Watches,
                "--part=flood" => Part::Flood,
                "--part=admission" => Part::Admission,
                other => anyhow::bail!(
                    "unknown argument {other:?}: there are --quick and --part=pods, configmaps, custom, watches, flood or admission"
                ),
            };
            workload.part = Some(part);
        }
        Ok(workload)
    }
}
