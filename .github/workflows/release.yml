# Publishes the release that a tag names. docs/releasing.md has the procedure.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

env:
  IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}

jobs:
  pack:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          package-manager-cache: false
      - name: Check that the tag is the version
        run: |
          version=$(node --print 'require("./package.json").version')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but package.json has the version $version."
            exit 1
          fi
      - name: Pack the packages and the chart
        run: |
          # npm accepts a provenance statement only from the repository that the package names.
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          out="$RUNNER_TEMP/release"
          npm run pack:packages -- "$out"
          npm pack --pack-destination "$out"
          # Packing works without a C compiler, but a release must have the native addon.
          for package in zkraft zkraft-prover; do
            tar -tzf "$out/$package-${GITHUB_REF_NAME#v}.tgz" package/dist/src/prover/kernels/binaries/native.node
          done
          # Helm gives its archive the same name as npm does.
          helm package docker/helm --destination "$RUNNER_TEMP"
          mv "$RUNNER_TEMP/zkraft-${GITHUB_REF_NAME#v}.tgz" "$out/zkraft-chart-${GITHUB_REF_NAME#v}.tgz"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: ${{ runner.temp }}/release
          if-no-files-found: error

  checks:
    needs: pack
    uses: ./.github/workflows/ci.yml

  # The release and nightly tiers, in parallel jobs.
  slow-tiers:
    needs: pack
    uses: ./.github/workflows/nightly.yml

  # The images come before the packages, because an image can be replaced and a package cannot.
  images:
    needs: [checks, slow-tiers]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - name: Build and push the images
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          for target in coordinator gateway worker worker-gpu backup; do
            docker buildx build --file docker/Dockerfile --target "$target" --platform linux/amd64,linux/arm64 \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --tag "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/zkraft-$target:${GITHUB_REF_NAME#v}" --push .
          done

  # One job for each package, so that a failed one can run again. These jobs run no code from the repository.
  npm:
    needs: images
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: npm
    permissions:
      id-token: write
    strategy:
      fail-fast: false
      matrix:
        package: [zkraft, zkraft-client, zkraft-prover, zkraft-snarkjs]
    steps:
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          registry-url: https://registry.npmjs.org
      - uses: actions/download-artifact@v5
        with:
          name: release
      - run: npm publish "./${{ matrix.package }}-${GITHUB_REF_NAME#v}.tgz" --provenance --access public --tag "$DIST_TAG"
        env:
          DIST_TAG: ${{ env.IS_PRERELEASE == 'true' && 'next' || 'latest' }}
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}

  github:
    needs: npm
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" ./*.tgz --repo "$GITHUB_REPOSITORY" --verify-tag --prerelease="$IS_PRERELEASE" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
