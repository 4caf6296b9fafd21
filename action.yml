name: Bireme CI
description: Install Bireme, and run a command against a temporary Kubernetes cluster
branding: {icon: anchor, color: blue}

inputs:
  run:
    description: Bash commands to run against the cluster. Without them, and without cluster or save, Bireme is only installed.
  cluster:
    description: >-
      For jobs with several steps. With start, the cluster keeps running and later steps get its KUBECONFIG.
      With stop, its report is written and it is removed.
  from:
    description: File of a prepared cluster to start from
  save:
    description: File to save the cluster to at the end
  manifests:
    description: Files, directories, kustomizations and Helm charts to deploy, one per line
  values:
    description: Values files for the Helm charts, one per line
  set:
    description: Values for the Helm charts as KEY=VALUE, one per line
  images:
    description: Images of the runner's Docker, or archives, to load, one per line
  build:
    description: Directories with a Dockerfile to build, as DIR or NAME=DIR, one per line
  nodes:
    description: Number of nodes (default 1)
  timeout:
    description: Maximum time to wait for the objects to become ready (default 5m)
  max-restarts:
    description: Number of restarts after which a crashing container fails the run (default 3)
  docker:
    description: Whether the commands use Bireme's Docker Engine API instead of the runner's Docker
    default: "false"
  config:
    description: Configuration file for the cluster
  report:
    description: Directory for junit.xml and, after a failure, for logs, events and objects
    default: bireme-ci
  version:
    description: Tag of the release to install, or latest. The default is the action's own tag, or else the latest release.
  url:
    description: URL of a directory with the files of a release, such as a mirror. It overrides version.

runs:
  using: composite
  steps:
  # Inputs reach the scripts as variables, so that no shell ever reads them as code.
  - name: Install Bireme
    if: inputs.cluster != 'stop'
    shell: bash
    run: '"$GITHUB_ACTION_PATH/xtask/packaging/action/install.sh"'
    env:
      ACTION_REPOSITORY: ${{ github.action_repository }}
      ACTION_REF: ${{ github.action_ref }}
      INPUT_VERSION: ${{ inputs.version }}
      INPUT_URL: ${{ inputs.url }}
  - name: Run bireme ci
    if: inputs.run != '' || inputs.cluster != '' || inputs.save != ''
    shell: bash
    run: '"$GITHUB_ACTION_PATH/xtask/packaging/action/run.sh"'
    env:
      INPUT_RUN: ${{ inputs.run }}
      INPUT_CLUSTER: ${{ inputs.cluster }}
      INPUT_FROM: ${{ inputs.from }}
      INPUT_SAVE: ${{ inputs.save }}
      INPUT_MANIFESTS: ${{ inputs.manifests }}
      INPUT_VALUES: ${{ inputs.values }}
      INPUT_SET: ${{ inputs.set }}
      INPUT_IMAGES: ${{ inputs.images }}
      INPUT_BUILD: ${{ inputs.build }}
      INPUT_NODES: ${{ inputs.nodes }}
      INPUT_TIMEOUT: ${{ inputs.timeout }}
      INPUT_MAX_RESTARTS: ${{ inputs.max-restarts }}
      INPUT_DOCKER: ${{ inputs.docker }}
      INPUT_CONFIG: ${{ inputs.config }}
      INPUT_REPORT: ${{ inputs.report }}
