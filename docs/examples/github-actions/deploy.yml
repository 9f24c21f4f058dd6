# Builds and deploys the stack `shop` after each push to main. Save it as .github/workflows/deploy.yml.
#
# Set these in the repository's environment `production`:
#   variables  MESH_HOST       tcp://ADDRESS of a manager whose port 2377 the runner can reach
#              MESHCTL_URL     the URL of meshctl-VERSION.tgz, in your cluster's version
#              MESHCTL_SHA256  that file's sum, from the release's SHA256SUMS
#              SITE            the site's host name
#   secrets    DEPLOY_CA, DEPLOY_CERT, DEPLOY_KEY  the three files of `meshctl user add`
#              DB_PASSWORD, DB_URL                 the values that you have deployed
name: Deploy

on:
  push:
    branches: [main]

permissions:
  contents: read

# A second push waits, because its deploy would replace the first deploy halfway.
concurrency: deploy

jobs:
  deploy:
    runs-on: ubuntu-latest
    environment: production
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26

      - name: Install meshctl
        env:
          MESHCTL_URL: ${{ vars.MESHCTL_URL }}
          MESHCTL_SHA256: ${{ vars.MESHCTL_SHA256 }}
        run: |
          curl -fsSL -o "$RUNNER_TEMP/meshctl.tgz" "$MESHCTL_URL"
          echo "$MESHCTL_SHA256  $RUNNER_TEMP/meshctl.tgz" | sha256sum --check
          npm install --global "$RUNNER_TEMP/meshctl.tgz"

      - name: Build and deploy
        env:
          MESH_HOST: ${{ vars.MESH_HOST }}
          DEPLOY_CA: ${{ secrets.DEPLOY_CA }}
          DEPLOY_CERT: ${{ secrets.DEPLOY_CERT }}
          DEPLOY_KEY: ${{ secrets.DEPLOY_KEY }}
          SITE: ${{ vars.SITE }}
          DB_PASSWORD: ${{ secrets.DB_PASSWORD }}
          DB_URL: ${{ secrets.DB_URL }}
        run: |
          # The key stays outside the checkout, so that no build can copy it into the image.
          export MESH_TLS_DIR="$RUNNER_TEMP/key"
          mkdir -m 700 "$MESH_TLS_DIR"
          echo "$DEPLOY_CA" > "$MESH_TLS_DIR/ca.pem"
          echo "$DEPLOY_CERT" > "$MESH_TLS_DIR/cert.pem"
          echo "$DEPLOY_KEY" > "$MESH_TLS_DIR/key.pem"
          TAG="${GITHUB_SHA::7}" meshctl stack deploy --build shop
