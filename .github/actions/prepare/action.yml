name: Prepare the runner
description: Frees disk space, and installs Rust, Node.js, Python, Java and micromamba. xtask installs everything else.
runs:
  using: composite
  steps:
  - name: Free disk space  # A hosted runner guarantees only 14 GB
    shell: bash
    run: |
      sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache/CodeQL
      df -h .
  - name: Update the package lists  # Those of the runner's image name packages that the mirror has replaced
    shell: bash
    run: sudo apt-get update -qq
  - name: Install the pinned Rust version
    shell: bash
    run: |
      version=$(cat packaging/rust-version)
      rustup toolchain install "$version" --profile minimal --component clippy,rustfmt --target aarch64-unknown-linux-gnu
      rustup default "$version"
      echo "CARGO_TARGET_DIR=$PWD/target/ci run" >> "$GITHUB_ENV"
  - uses: actions/setup-node@v6
    with:
      node-version-file: ui/package.json
  - uses: actions/setup-python@v6
    with:
      python-version-file: .python-version
  - uses: actions/setup-java@v5
    with:
      distribution: temurin
      java-version: '25'
  - uses: mamba-org/setup-micromamba@v2
    with:
      micromamba-binary-path: ${{ runner.temp }}/micromamba/micromamba
      init-shell: none
      generate-run-shell: false
      post-cleanup: none
  - name: Add micromamba to the PATH
    shell: bash
    run: echo "$RUNNER_TEMP/micromamba" >> "$GITHUB_PATH"
