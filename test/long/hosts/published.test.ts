// The folder of `npm run release`, with a throw-away key, served to booted machines that have no checkout.
// Each test starts from the state that the previous test left.
//
// h1 (Debian 12) and h2 (Debian 13, whose apt verifies with Sequoia) become nodes. h3 is the laptop, with a stock Node.

import assert from 'node:assert/strict'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { suiteOf } from '#clients/meshctl/provision/apt-source.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { launchChromium, openTab } from '#test/support/browser/dashboard-browser.ts'
import { crawlSite } from '#test/support/browser/site-crawler.ts'
import { runProgram, type ProgramOutput } from '#test/support/daemon.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { failuresDuring, importImages } from '#test/support/hosts/host-cluster.ts'
import {
  maintainer,
  publishedCommands,
  publishedFolderOf,
  publishScript,
  releaseUrl as url,
  runAsPublisher,
  serveReleases,
  setUpLaptop,
} from '#test/support/hosts/published-release.ts'
import { createWorkstation } from '#test/support/hosts/workstation.ts'
import { outputOf, succeeded } from '#test/support/meshctl.ts'
import { architecture } from '#test/support/package/documents.ts'
import { versionAfter } from '#test/support/package/next-release.ts'
import { ReleaseKey } from '#test/support/package/release-key.ts'

const first = versionAfter(0)
const suite = suiteOf(first)
const patch = `${suite}.1`
const nextMinor = `${versionAfter(1)}-rc.1`

const stackFile = `
services:
  web:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, 'mkdir /www; echo hello >/www/index.html; exec httpd -f -h /www']
    ports: ['8080:80']
    deploy:
      replicas: 2
      labels:
        traefik.enable: 'true'
        traefik.http.services.web.loadbalancer.server.port: '80'
        traefik.http.routers.web.rule: PathPrefix(\`/\`)
        traefik.http.routers.web.entrypoints: web
`

async function assertRefused(running: Promise<ProgramOutput>, message: RegExp): Promise<void> {
  const { code, stderr } = await running
  console.log(stderr)
  assert.match(stderr, message)
  assert.notEqual(code, 0)
}

const skip = hostsUnavailable('ssh', 'gpg', 'apt-ftparchive', 'patchelf', 'chromium') ?? false

describe('a published release', { skip }, () => {
  const scope = new AsyncDisposableStack()
  let lan: DebianLan
  let folder = ''
  let releaseKey: ReleaseKey
  let publisherHome = ''
  let key = ''
  let otherKey = ''
  const h = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost
  const onNodes = (script: string) => Promise.all([h(1).run(script), h(2).run(script)])
  const onLaptop = async (script: string) => console.log(await h(3).run(`exec 2>&1; ${script}`))
  const asPublisher = (script: string) => runAsPublisher(publisherHome, script)

  async function createKey(name: string): Promise<string> {
    const script = `gpg --batch --status-fd 1 --passphrase '' --quick-generate-key ${name} rsa4096 sign never`
    return /KEY_CREATED \w (\w+)/.exec(await outputOf(asPublisher(script)))?.[1] ?? ''
  }

  const publish = (version: string, fingerprint = key, address = url): Promise<ProgramOutput> =>
    asPublisher(publishScript(lan, { version, fingerprint, url: address }))

  /** Replaces a published file until the result is disposed. */
  function replaceFile(path: string, content: string | Buffer): Disposable {
    const original = readFileSync(join(folder, path))
    writeFileSync(join(folder, path), content)
    return { [Symbol.dispose]: () => writeFileSync(join(folder, path), original) }
  }

  /** Changes a word of a package, which dpkg would still install. */
  function changePackage(version: string): Disposable {
    const path = `releases/${version}/meshd_${version}_${architecture}.deb`
    const content = readFileSync(join(folder, path))
    content.write('MESHD', content.indexOf('meshd is installed'))
    return replaceFile(path, content)
  }

  async function assertNothingInstalls(message: RegExp): Promise<void> {
    const listState = 'dpkg --list; find /etc/apt /var/lib/apt/lists /var/tmp -type f | sort'
    const state = await onNodes(listState)
    for (const host of [h(1), h(2)]) {
      await assertRefused(h(3).attempt(`meshctl node add root@${host.name}`), message)
      await assertRefused(host.attempt(`curl -fsS ${url}/install.sh | sh`), message)
    }
    assert.deepEqual(await onNodes(listState), state)
  }

  async function assertNoRequestFails(action: () => Promise<void>): Promise<void> {
    const urls = [h(1), h(2)].flatMap(({ address }) => [
      `http://${address}/`,
      `http://${address}:8080/`,
    ])
    assert.deepEqual(await failuresDuring({ urls, periodMs: 25, keepAliveClients: 4 }, action), [])
  }

  before(async () => {
    lan = scope.use(new DebianLan())
    folder = publishedFolderOf(lan)
    releaseKey = scope.use(new ReleaseKey())
    publisherHome = await releaseKey.follow('The key')
    key = (await releaseKey.fingerprints())[0] ?? ''
    otherKey = await createKey('intruder')
    const [{ stdout }] = await Promise.all([
      succeeded(publish(first)),
      lan.boot(['bookworm', 'trixie', 'bookworm']).then(() => createWorkstation(lan)),
    ])
    assert.match(stdout, /^warning: README.md lacks .*\nwarning: SECURITY.md lacks /m)
    scope.use(serveReleases(lan))

    await importImages(lan, { busybox: {} })
    await setUpLaptop(lan, h(3))
  })
  after(() => scope.disposeAsync())

  test('the site has every page and no broken link, and its search finds a guide', async () => {
    await using browser = await launchChromium()
    const { page, faults } = await openTab(browser, `${url}/`)
    const { found, broken } = await crawlSite(page)
    assert.deepEqual(broken, [])
    for (const path of globSync('docs/**/*.md', { cwd: productRoot })) {
      const ending = basename(path) === 'README.md' ? '' : basename(path, 'md') + 'html'
      assert.ok(found.includes(`${url}/${path.replace(/[^/]+$/, ending)}`), path)
    }

    await page.getByRole('button', { name: 'Search' }).click()
    await page.getByRole('searchbox').fill('tarball')
    await page.locator('a.result[href$="install.html#the-tarball"]').click()
    await page.locator('main').getByText(`${url}/install.sh`).waitFor()
    await page.locator('main').getByText(`${url}/releases/${first}/meshctl-${first}.tgz`).waitFor()

    await page.goto(`${url}/docs/dev/architecture.html`)
    await page.locator('.diagram svg').first().waitFor()
    assert.deepEqual(faults, [])
  })

  test('the laptop installs the client, whose signature can be checked', async () => {
    await onLaptop(publishedCommands('docs/install.md', 'The client', first))
    assert.equal(await h(3).run('meshctl --version'), `meshctl version ${first}`)

    // The laptop has no gpg.
    const script = `export GNUPGHOME=$(mktemp -dp .); echo no-autostart >$GNUPGHOME/gpg.conf
      ${publishedCommands('SECURITY.md', 'Verifying a release', first).replaceAll('FILE', `meshctl-${first}.tgz`)}`
    const { stdout, stderr } = await succeeded(
      runProgram('env', ['-C', lan.share, 'sh', '-ec', script]),
    )
    assert.ok(stderr.replaceAll(' ', '').includes(key), stderr)
    assert.equal(stdout, `meshctl-${first}.tgz: OK\n`)
  })

  test('a changed package is refused before anything is installed, and is not signed again', async () => {
    using changes = new DisposableStack()
    changes.use(changePackage(first))
    await assertNothingInstalls(/Hash Sum mismatch/)
    await assertRefused(publish(patch), /is not what this key has signed/)
  })

  test('another key is refused, although the server offers that key', async () => {
    const sign = `gpg --local-user ${otherKey} --clearsign <${folder}/dists/${suite}/Release`
    const exportKey = `gpg --armor --export ${otherKey}`
    using changes = new DisposableStack()
    changes.use(replaceFile(`dists/${suite}/InRelease`, await outputOf(asPublisher(sign))))
    changes.use(replaceFile('meshd.asc', await outputOf(asPublisher(exportKey))))
    await assertNothingInstalls(new RegExp(otherKey.slice(-16)))
    await assertRefused(publish(patch, otherKey), /is not what this key has signed/)
  })

  test('a release keeps the key and the address of the earlier releases', async () => {
    for (const version of [patch, nextMinor]) {
      await assertRefused(publish(version, otherKey), /is not what this key has signed/)
    }
    await assertRefused(publish(patch, key, `${url}x`), /was published at another address/)
  })

  test('the client adds two machines, and deploys a site', async () => {
    writeFileSync(join(lan.share, 'stack.yaml'), stackFile)
    await onLaptop(`meshctl node add root@h1 root@h2
      meshctl edge enable
      meshctl stack deploy --resolve-image never -c stack.yaml site`)
    for (const host of [h(1), h(2)]) {
      assert.equal(await h(3).poll(`curl -fsS ${host.address}`), 'hello')
      assert.equal(
        await host.run("dpkg-query -Wf '${Version} ${Maintainer}' meshd"),
        `${first} ${maintainer}`,
      )
    }
  })

  test('apt upgrade brings a patch that the spare subkey has signed, and not the next minor release, without a failed request', async () => {
    await assertRefused(publish(first), /has \S+ already/)
    publisherHome = await releaseKey.follow('After a leak of the key')
    await Promise.all([patch, nextMinor].map((version) => succeeded(publish(version))))

    await assertNoRequestFails(async () => {
      for (const host of [h(1), h(2)]) {
        await host.run('apt update; apt upgrade </dev/null')
        await host.poll("journalctl --unit meshd | grep 'new ingress has taken over'")
        const state = `meshctl node inspect -f '{{.Description.MeshVersion}} {{.Status.State}}' ${host.name}`
        await h(1).poll(`[ "$(${state})" = '${patch} ready' ]`)
      }
    })
    const offered = "apt-cache madison meshd | cut -d'|' -f2 | xargs"
    assert.deepEqual(await onNodes(offered), Array(2).fill(`${patch} ${first}`))

    const revokingKey = readFileSync(join(folder, 'meshd.asc'), 'utf8').trim()
    assert.deepEqual(await onNodes('cat /etc/apt/keyrings/meshd.asc'), [revokingKey, revokingKey])
  })

  test('the client of the next minor release upgrades the nodes, and apt follows that release', async () => {
    await onLaptop(publishedCommands('docs/install.md', 'The client', nextMinor))
    await assertNoRequestFails(() => onLaptop('meshctl node upgrade root@h1 root@h2'))
    const state = await onNodes(
      'meshd --version; grep Suites /etc/apt/sources.list.d/meshd.sources',
    )
    assert.deepEqual(state, Array(2).fill(`${nextMinor}\nSuites: ${suiteOf(nextMinor)}`))
  })

  test('the install script installs the newest release but no candidate, and a purge leaves no source', async () => {
    const install = publishedCommands('docs/install.md', 'The install script', patch)
    await h(3).run(
      `npm uninstall --global meshctl; ${install}; systemctl is-active meshd; command -v restic`,
    )
    assert.equal(await h(3).run('meshd --version'), patch)
    await assertRefused(h(3).attempt(install), /meshd is installed already/)

    await h(3).run('apt-get purge meshd')
    assert.equal(await h(3).run("find /etc/apt -name 'meshd*'"), '')
  })

  test('the install script fails if the daemon does not start', async () => {
    await h(3).run('mkdir -p /etc/meshd; echo "no-such-key: 1" >/etc/meshd/config.yaml')
    const install = publishedCommands('docs/install.md', 'The install script', patch)
    await assertRefused(h(3).attempt(install), /installed, but did not start/)
  })
})
