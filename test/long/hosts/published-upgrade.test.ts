// Upgrades a site with a database, a login and backups from the previous release to this tree, with `meshctl node upgrade`.
// Each release is signed and published by its own tools. `upgrade.test.ts` has the upgrade by hand, and the way back.
// Each test starts from the state that the previous test left.
//
// h1 has the database and is upgraded last. h2 stores the backups and is upgraded first. h4 is the laptop.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { appendFileSync, cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { suiteOf } from '#clients/meshctl/provision/apt-source.ts'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { exampleImages } from '#test/e2e/stacks/example-images.ts'
import { loginImage } from '#test/support/docker/login-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { failuresDuring, importImages } from '#test/support/hosts/host-cluster.ts'
import {
  publishedCommands,
  publishScript,
  runAsPublisher,
  serveReleases,
  setUpLaptop,
} from '#test/support/hosts/published-release.ts'
import { createWorkstation } from '#test/support/hosts/workstation.ts'
import { get } from '#test/support/http.ts'
import { OpenLoopLoad } from '#test/support/load/open-loop.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { documentedCommands } from '#test/support/package/documents.ts'
import {
  buildPreviousRelease,
  previousCheckout,
  previousVersion,
} from '#test/support/package/previous-release.ts'
import { ReleaseKey } from '#test/support/package/release-key.ts'

const site = 'notes.example.com'
const password = 'hunter2'
const userHeaders = { host: site, authorization: `Basic ${btoa(`ann:${password}`)}` }
const requestTimeoutMs = 30_000

/** Puts `docs/examples/notes` behind a login. `/help/` is a page that is cheap enough for many requests. */
const loginFile = `
services:
  proxy:
    ports: !reset []
    deploy:
      labels:
        mesh.route: ${site}:80
        mesh.route.middlewares: login@file
  help:
    image: busybox
    command: [sh, -c, 'mkdir -p /www/help; echo help >/www/help/index.html; exec httpd -f -h /www']
    deploy:
      labels:
        mesh.route: ${site}/help:80
        mesh.route.middlewares: login@file
  db:
    deploy:
      placement: { constraints: [node.hostname==h1] }
  login:
    image: oauth2-proxy
    command:
      - --config=/run/secrets/login
      - --cookie-secret=${'c'.repeat(32)}
      - --htpasswd-file=/run/secrets/users
      - --http-address=0.0.0.0:4180
      - --reverse-proxy
      - --upstream=static://202
      - --skip-provider-button
    secrets: [login, users]
    deploy:
      replicas: 2
      labels:
        mesh.route: login.example.com:4180
secrets:
  login: { file: ./oauth2-proxy.cfg }
  users: { file: ./users }
`

const dynamicFile = `
http:
  middlewares:
    login:
      forwardAuth: { address: 'http://notes_login:4180/' }
`

/** Prints why a request has failed, and what meshd did meanwhile. */
const logScript = `
  docker ps --all --quiet --filter 'name=notes_(proxy|app)' | xargs -rn1 docker logs --timestamps --tail 20 2>&1
  journalctl --unit meshd --output short-precise --lines 200`

function writeSiteFiles(folder: string): void {
  const examples = join(productRoot, 'docs/examples')
  cpSync(join(examples, 'notes'), folder, { recursive: true })
  cpSync(join(examples, 'gitea/oauth2-proxy.cfg'), join(folder, 'oauth2-proxy.cfg'))
  writeFileSync(join(folder, 'login.yaml'), loginFile)
  writeFileSync(join(folder, 'dynamic.yaml'), dynamicFile)
  writeFileSync(join(folder, 'users'), `ann:{SHA}${hash('sha1', password, 'base64')}\n`)
  writeFileSync(join(folder, 'db_password.txt'), 'correct horse\n')

  const certificate = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -keyout site.key -out site.pem -subj /CN=notes -addext subjectAltName=DNS:${site},DNS:login.example.com`
  execFileSync('openssl', certificate.split(' '), { cwd: folder, stdio: 'pipe' })
}

const deployScript = (title: string): string =>
  `TITLE=${title} meshctl stack deploy --resolve-image never -c compose.yaml -c order.yaml -c login.yaml notes`

const isApp = (task: string): boolean => task.includes('notes_app.')

const skip =
  hostsUnavailable('ssh', 'gpg', 'apt-ftparchive', 'patchelf', 'openssl', 'nginx', 'perl') ?? false

describe('a site on the previous published release', { skip }, () => {
  const scope = new AsyncDisposableStack()
  let lan: DebianLan
  /** The tasks that the last deploy has left running. */
  let deployedTasks: string[] = []
  /** The ID of the first backup that was taken while the versions differed. */
  let mixedBackup = ''
  const notes = ['The first note']

  const h = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost
  const nodes = (): DebianHost[] => lan.hosts.slice(0, 3)
  const onNodes = (script: string) => Promise.all(nodes().map((node) => node.run(script)))
  const urlsOf = (path: string) => nodes().map(({ address }) => `https://${address}${path}`)
  const versions = () => onNodes('meshctl version --format {{.Server.Version}}')

  async function onLaptop(script: string): Promise<void> {
    console.log(`${new Date().toISOString()} $ ${script}`)
    console.log(await h(4).run(`exec 2>&1; ${script}`))
  }

  /** Lists the running containers with their start times, so that a restart counts as a change too. */
  async function runningTasks(): Promise<string[]> {
    const lists = await onNodes(`docker ps --quiet --filter 'name=notes_(proxy|app|db|help|login)' |
      xargs -r docker inspect -f '{{.Name}} {{.State.StartedAt}}'`)
    return lists.flatMap((list) => list.match(/.+/g) ?? []).toSorted()
  }

  async function findLeader(): Promise<DebianHost> {
    const row = await h(4).poll(
      "meshctl node ls --format '{{.Hostname}} {{.ManagerStatus}}' | grep Leader",
    )
    return nodes().find(({ name }) => row === `${name} Leader`) ?? assert.fail(row)
  }

  /** Restarts the daemon of `node` if it is the leader, so that another manager leads. */
  async function moveLeadershipFrom(node: DebianHost): Promise<void> {
    if ((await findLeader()) === node) await node.run('systemctl restart meshd')
    await node.poll(`[ "$(meshctl node ls | grep -cE ' Ready .*(Reachable|Leader)')" = 3 ]`)

    const leader = await findLeader()
    console.log(`${leader.name} is the leader`)
    assert.notEqual(leader.name, node.name)
  }

  /** Waits until every node serves a page of exactly these lines to the user. */
  async function assertServes(lines: readonly string[]): Promise<void> {
    for (const url of urlsOf('/')) {
      await eventually(
        async () => {
          const { body } = await get(url, requestTimeoutMs, userHeaders)
          assert.deepEqual(body.trim().split('\n'), lines)
        },
        120_000,
        500,
      )
    }
  }

  /** Deploys a new version of the app, whose migration adds a note. All other tasks must stay. */
  async function deployApp(title: string): Promise<void> {
    notes.push(`A note of ${title}`)
    const migration = `INSERT INTO notes VALUES (${notes.length}, '${notes.at(-1)}') ON CONFLICT DO NOTHING;\n`
    appendFileSync(join(lan.share, 'schema.sql'), migration)
    await onLaptop(deployScript(title))
    await assertServes([title, ...notes])

    // The app's old tasks may still be stopping.
    deployedTasks = await eventually(
      async () => {
        const running = await runningTasks()
        const ended = deployedTasks.filter((task) => !running.includes(task))
        assert.deepEqual(ended, deployedTasks.filter(isApp))
        assert.equal(running.length, 8, running.join('\n'))
        return running
      },
      120_000,
      1000,
    )
  }

  /** Backs up the database, and returns the ID of the backup. */
  async function backUp(): Promise<string> {
    await onLaptop('meshctl backup run notes_data')
    return h(4).run('meshctl backup ls --quiet notes_data | sed -n 1p')
  }

  /**
   * Runs `action` while a user and a stranger visit every node. The user must get every page, the
   * stranger must always be sent to sign in, and only `deployApp` may replace tasks.
   */
  async function underLoad(action: () => Promise<void>): Promise<void> {
    const load = {
      urls: [...urlsOf('/help/'), ...urlsOf('/')],
      periodMs: 100,
      timeoutMs: requestTimeoutMs,
    }
    const stranger = new OpenLoopLoad({ ...load, keepAliveClients: 0, headers: { host: site } })
    const user = { ...load, keepAliveClients: nodes().length, headers: userHeaders }
    console.log(`${new Date().toISOString()} the load starts`)

    try {
      const failed = await failuresDuring(user, action)
      await stranger.end()
      const notRedirected = stranger.results.filter(({ error }) => error !== '302')
      console.log(
        `${notRedirected.length} of ${stranger.sent} requests of the stranger were not redirected`,
      )
      assert.deepEqual({ failed, notRedirected }, { failed: [], notRedirected: [] })
      assert.deepEqual(await runningTasks(), deployedTasks)
    } catch (error) {
      await stranger.end()
      for (const node of nodes()) console.log((await node.attempt(logScript)).stdout)
      throw error
    }
  }

  async function publishBothReleases(): Promise<void> {
    await using key = new ReleaseKey()
    const gpgHome = await key.follow('The key')
    const [fingerprint = ''] = await key.fingerprints()

    await buildPreviousRelease()
    const previous = { version: previousVersion, checkout: previousCheckout }
    for (const release of [previous, { version: productVersion }]) {
      await succeeded(runAsPublisher(gpgHome, publishScript(lan, { ...release, fingerprint })))
    }
  }

  async function prepareHosts(): Promise<void> {
    await lan.boot(['bookworm', 'trixie', 'bookworm', 'bookworm'])
    await createWorkstation(lan)
    await setUpLaptop(lan, h(4))
    await importImages(lan, { ...exampleImages(), busybox: {}, 'oauth2-proxy': await loginImage() })
    writeSiteFiles(lan.share)
  }

  before(async () => {
    lan = scope.use(new DebianLan())
    await Promise.all([publishBothReleases(), prepareHosts()])
    scope.use(serveReleases(lan))
  })
  after(() => scope.disposeAsync())

  test('runs on three machines, with a database, a login and backups', async () => {
    await onLaptop(publishedCommands('docs/install.md', 'The client', previousVersion))
    await onLaptop(`meshctl node add root@h1 root@h2 root@h3
      meshctl edge enable
      meshctl edge apply dynamic.yaml
      meshctl cert add site.pem site.key`)
    assert.deepEqual(await versions(), Array(3).fill(previousVersion))

    await deployApp('v1')
    await onLaptop('meshctl backup target add spare node:h2')
    await backUp()
  })

  test('serves during the upgrade of the first machine', async () => {
    await underLoad(async () => {
      await onLaptop('meshctl cluster snapshot save backup.snap')
      await onLaptop(publishedCommands('docs/install.md', 'The client', productVersion))
      await onLaptop('meshctl node upgrade root@h2')
    })
    assert.deepEqual(await versions(), [previousVersion, productVersion, previousVersion])
  })

  test('serves during a backup under a leader of the previous release', async () => {
    await underLoad(async () => {
      await moveLeadershipFrom(h(2))
      mixedBackup = await backUp()
    })
  })

  test('serves during the upgrade of the second machine, and a change of leader', async () => {
    await underLoad(async () => {
      await onLaptop('meshctl node upgrade root@h3')
      await moveLeadershipFrom(h(1))
    })
    assert.deepEqual(await versions(), [previousVersion, productVersion, productVersion])
  })

  test('serves during a backup under a leader of the new release', async () => {
    await underLoad(async () => {
      assert.notEqual(await backUp(), mixedBackup)
    })
  })

  test("serves while the guide's command finishes the upgrade, and apt follows the new release", async () => {
    const [upgradeAll = ''] = documentedCommands('docs/operate/upgrading.md', 'Upgrade a cluster')
    await underLoad(() => onLaptop(upgradeAll.replaceAll('@n', '@h')))

    assert.deepEqual(await versions(), Array(3).fill(productVersion))
    const suites = await onNodes('grep Suites /etc/apt/sources.list.d/meshd.sources')
    assert.deepEqual(suites, Array(3).fill(`Suites: ${suiteOf(productVersion)}`))
  })

  test('keeps its tasks when the same files are deployed again', async () => {
    await underLoad(() => onLaptop(deployScript('v1')))
    await assertServes(['v1', ...notes])
  })

  // No earlier, because a deploy is refused while a manager runs 1.4.
  test('serves during a deploy', () => underLoad(() => deployApp('v2')))

  test('restores a backup that was taken while the versions differed', async () => {
    await onLaptop(`meshctl volume restore --yes --at ${mixedBackup} notes_data`)
    await assertServes(['v2', 'The first note', 'A note of v1'])
  })
})
