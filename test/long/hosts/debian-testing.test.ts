// A cluster's life on the programs of the coming distributions: two booted machines with Debian testing,
// sudo-rs, Rust coreutils and ufw. Each test starts from the state that the one before it left.

import assert from 'node:assert/strict'
import { cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productVersion } from '#platform/runtime/paths.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { findingsOn, importImages, runOnAll } from '#test/support/hosts/host-cluster.ts'
import { createWorkstation, type Workstation } from '#test/support/hosts/workstation.ts'
import { architecture, buildPackages } from '#test/support/package/documents.ts'
import { nextPatchVersion } from '#test/support/package/next-release.ts'

const password = 'a-sudo-password'
/** Each question consumes a whole block of the pipe. Lines of 16 bytes never span two blocks. */
const withPasswords = `< <(yes ${password})`
const page = '/var/lib/docker/volumes/shop_pages/_data/index.html'
const noWatcher = /no watcher follows/

/** Debian installs the Rust programs beside the classic programs. Ubuntu puts them in their place. */
const useRustPrograms = `
  for program in /usr/lib/cargo/bin/coreutils/*; do
    name=/usr/bin/\${program##*/}
    [ ! -e "$name" ] || coreutils ln -sf "$program" "$name"
  done
  ln -sf sudo-rs /usr/bin/sudo`

const stackFile = `
services:
  web:
    image: site
    command: httpd -f -p 0.0.0.0:80 -h /www
    stop_signal: SIGKILL
    volumes: ['pages:/www']
    deploy:
      labels: [mesh.route=shop.test:80]
      placement: { constraints: [node.role==worker] }
volumes:
  pages:
`

/** Returns a script that writes Traefik's dynamic file, which redirects old.test to `target`. */
const redirectTo = (target: string): string => `cat >/srv/dynamic/routes.yml <<'END'
http:
  routers:
    old: { rule: 'Host(\`old.test\`)', middlewares: [moved], service: noop@internal }
  middlewares:
    moved: { redirectRegex: { regex: '.+', replacement: 'http://${target}/' } }
END`

describe('Debian testing', { skip: hostsUnavailable('ssh', 'curl') ?? false }, () => {
  let lan: DebianLan
  let laptop: Workstation
  let manager: DebianHost
  let worker: DebianHost

  const packageOf = (version: string): string =>
    `--package ${lan.share}/meshd_${version}_${architecture}.deb`
  const addBoth = (): string => `meshctl node add ops@h1 ops@h2 ${packageOf(productVersion)}`
  const watcherProperty = (name: string): Promise<string> =>
    manager.run(`systemctl show --value --property ${name} meshd-routes`)
  const doctorText = async (): Promise<string> => JSON.stringify(await findingsOn(manager))

  async function waitForSite(url: string, response: RegExp): Promise<void> {
    const request = `curl -sSik --max-time 5 --connect-to ::${manager.address}: ${url}`
    await eventually(async () => assert.match(await laptop.run(request), response), 60_000, 1000)
  }

  async function assertFollowsEdit(target: string): Promise<void> {
    await manager.run(redirectTo(target))
    await waitForSite('http://old.test', new RegExp(`location: http://${target}/`, 'i'))
  }

  async function prepareHosts(): Promise<void> {
    laptop = await createWorkstation(lan)
    await runOnAll(
      lan,
      `${useRustPrograms}
      useradd -m -G sudo ops; echo ops:${password} | chpasswd
      apt-get install ufw; ufw allow 22,80,443/tcp; ufw --force enable`,
    )
    // `flock` brings the dynamic loader.
    const traefik = {
      programs: [await condaProgram('traefik'), 'flock'],
      changes: ['ENTRYPOINT ["traefik"]'],
    }
    await importImages(lan, { 'traefik:v3.7': traefik, site: {} })
  }

  async function buildVersions(): Promise<void> {
    for (const version of [productVersion, nextPatchVersion]) {
      await buildPackages(lan.share, '--no-compress', '--version', version)
    }
  }

  before(async () => {
    lan = new DebianLan()
    await lan.boot(['testing', 'testing'])
    ;[manager, worker] = lan.hosts as [DebianHost, DebianHost]
    await Promise.all([prepareHosts(), buildVersions()])
  })
  after(() => lan[Symbol.asyncDispose]())

  test('a login gets sudo-rs and Rust coreutils', async () => {
    const versions = "ssh ops@h2 'sudo -V; du --version; ssh -V; dpkg-query -W systemd docker.io'"
    assert.match(await laptop.run(versions), /sudo-rs[^]*uutils/)
  })

  test('node add explains a missing and a wrong password', async () => {
    assert.match((await laptop.attempt(addBoth())).stdout, /try: .* in a terminal/)
    assert.match((await laptop.attempt(`${addBoth()} <<<wrong`)).stdout, /try: .*own password/)
  })

  test('node add forms the cluster after the printed rules for ufw, which keep others out', async () => {
    const add = `${addBoth()} ${withPasswords}`
    const { stdout } = await laptop.attempt(add)
    const rules = /`(for ip in .*; done)`/.exec(stdout)?.[1]
    assert.ok(rules, stdout)
    await runOnAll(lan, rules)

    // A package can be absent from testing for months.
    if (stdout.includes('apt cannot install rclone')) {
      cpSync(await condaProgram('rclone'), join(lan.share, 'rclone'), { dereference: true })
      await runOnAll(lan, 'install rclone /usr/local/bin/')
    }

    const output = await laptop.run(add)
    assert.match(output, /1 manager and 1 worker/)
    assert.doesNotMatch(output, /outbound only/)
    const raft = await laptop.attempt(`timeout 2 bash -c ': </dev/tcp/${manager.address}/7946'`)
    assert.equal(raft.code, 124)
  })

  test('user add prints the rule that lets the user in', async () => {
    const output = await laptop.run('meshctl user add ci --role deployer')
    const rule = /warning: h1: ufw restricts 2377.*run `(.*)` there/.exec(output)?.[1]
    assert.ok(rule, output)
    await manager.run(rule)
    await laptop.run(`meshctl -H tcp://${manager.address} --tls-dir ci service ls`)
    assert.doesNotMatch(await laptop.run('meshctl user add me --role reader'), /warning/)
  })

  test("after a switch, the unit meshd-routes follows Traefik's files", async () => {
    await manager.run(`mkdir /srv/dynamic; ${redirectTo('first.test')}
      docker run --detach --name traefik -p 80:80 -p 443:443 --volume /srv/dynamic:/dynamic:ro \\
        traefik:v3.7 --entrypoints.web.address=:80 --entrypoints.websecure.address=:443 \\
        --providers.file.directory=/dynamic`)
    await waitForSite('http://old.test', /first.test/)

    const output = await manager.run('meshctl edge import traefik --switch --yes 2>&1')
    const start = /systemctl enable --now [\w-]+/.exec(output)?.[0]
    assert.ok(start, output)
    assert.match(await doctorText(), noWatcher)

    await manager.run(`${start}; docker rm traefik`)
    await assertFollowsEdit('edited.test')
    await eventually(async () => assert.doesNotMatch(await doctorText(), noWatcher), 60_000, 2000)
  })

  test("the manager's edge serves a site on the worker", async () => {
    writeFileSync(join(laptop.home, 'shop.yaml'), stackFile)
    await laptop.run('meshctl stack deploy --resolve-image never -c shop.yaml shop')
    await worker.run(`echo original >${page}`)
    await waitForSite('https://shop.test', /original/)
  })

  test("the worker's volume is backed up over SFTP, and restored", async () => {
    await manager.run('useradd -m store')
    const output = await laptop.run(`meshctl secret create key ${lan.share}/key
      meshctl backup target add offsite sftp:store@${manager.address}:/home/store/backups --secret key
      meshctl backup run shop_web
      meshctl backup verify shop_web`)
    assert.match(output, /backed up shop_pages to offsite[^]*verified the backup of shop_pages/)

    await worker.run(`echo damaged >${page}`)
    await waitForSite('https://shop.test', /damaged/)
    await laptop.run('meshctl volume restore shop_pages --yes; meshctl volume inspect shop_pages')
    await waitForSite('https://shop.test', /original/)
  })

  test('the site, the watcher and the backups work after a reboot of both machines', async () => {
    await Promise.all(lan.hosts.map((host) => host.shutDown()))
    await Promise.all(lan.hosts.map((host) => host.boot()))
    await waitForSite('https://shop.test', /original/)
    await assertFollowsEdit('rebooted.test')
    assert.match(await laptop.run('meshctl backup run shop_web'), /backed up shop_pages/)
    await eventually(
      async () => assert.doesNotMatch(await doctorText(), /"Severity":"error"/),
      60_000,
      2000,
    )
  })

  test('node upgrade also restarts the watcher', async () => {
    const formerPid = await watcherProperty('MainPID')

    const output = await laptop.run(
      `meshctl node upgrade ops@h1 ${packageOf(nextPatchVersion)} ${withPasswords}`,
    )
    assert.ok(output.includes(`All nodes but h2 run meshd ${nextPatchVersion}.`))
    await assertFollowsEdit('upgraded.test')
    assert.notEqual(await watcherProperty('MainPID'), formerPid)
  })

  test('the watcher stops without a failure once the files are applied by hand', async () => {
    await manager.run('meshctl edge apply /srv/dynamic')
    await eventually(
      async () => assert.equal(await watcherProperty('ActiveState'), 'inactive'),
      30_000,
      1000,
    )
  })

  test('node uninstall leaves the accepted volume, and no unit', async () => {
    const accepted = '--accept service:shop_web --accept volume:shop_pages --accept state:cluster'
    await laptop.run(`meshctl node uninstall --yes ${accepted} ops@h2 ops@h1 ${withPasswords}`)
    assert.equal(await worker.run(`cat ${page}`), 'original')
    assert.deepEqual(await runOnAll(lan, "find /etc/systemd -name 'meshd*'"), ['', ''])
  })
})
