// Three booted machines run the previous release with its PostgreSQL example, four sites and backups. They are upgraded in turn,
// and then get a new CA and new deploys, while visitors write. Each test starts from the state that the previous test left.
import assert from 'node:assert/strict'
import { cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import {
  failuresDuring,
  findingsOn,
  formCluster,
  runOnAll,
} from '#test/support/hosts/host-cluster.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { architecture, buildPackages } from '#test/support/package/documents.ts'
import {
  buildPreviousPackage,
  previousCheckout,
  previousVersion,
} from '#test/support/package/previous-release.ts'
import type { Ledger } from '#test/support/volumes/ledger.ts'
import { startBuildEngine } from './example-cluster.ts'
import { assertReplicates, deployShop } from './replicated-site.ts'
import { querySite, siteHost, sqliteSiteFile, startVisitor } from './site.ts'

/** Follows the example's README. The hosts cannot build, so they get the image from a file. */
const createSecrets = `echo CALLERS=stack/shop >.env
  for role in admin replication app; do echo "password-of-$role" | meshctl secret create db_\${role}_password -; done`
const deployDatabase = 'meshctl stack deploy --resolve-image always db'
const deployWholeShop = 'meshctl stack deploy -c shop.yaml -c site.yaml -c worker.yaml shop'
const workerFile = 'services: {worker: {image: postgres-ha, command: [sleep, 1d], init: true}}'

/** By stack: the sites that keep their data in a folder of the host, and in a `VOLUME` of their image. */
const sqliteSites = {
  notes: { image: 'postgres-ha', volumes: ['/srv/notes:/data'] },
  pages: { image: 'postgres-ha', volumes: ['/usr/local/pages:/data'] },
  wiki: { image: 'wiki' },
}
const hostOf = (stack: string): string => `${stack}.a.test`
const pushWiki = `docker commit --change 'VOLUME /data' "$(docker create postgres-ha true)" wiki; meshctl image push wiki`

const installScript = (version: string): string =>
  `apt install --yes ./meshd_${version}_${architecture}.deb </dev/null`

const exampleOf = (checkout: string): string => join(checkout, 'docs/examples/postgres-ha')

/** Installs this tree's package, and waits for what docs/operate/upgrading.md asks before the next node. */
async function upgrade(host: DebianHost): Promise<void> {
  await host.run(installScript(productVersion))
  await host.poll(`
  [ "$(meshctl node inspect -f '{{.Description.MeshVersion}}' ${host.name})" = ${productVersion} ]
  nodes=$(meshctl node ls)
  [ "$(grep -cE ' Ready .*(Reachable|Leader)' <<<"$nodes")" = 3 ]
  [[ $nodes != *'handover not finished'* ]]
  journalctl --unit meshd --grep 'new ingress has taken over'`)
}

const skip = hostsUnavailable() ?? false

describe('the PostgreSQL example on the previous release', { skip }, () => {
  const scope = new AsyncDisposableStack()
  let lan: DebianLan
  const ledgers: Ledger[] = []

  let formerBackup = ''
  let turn = 0

  const first = (): DebianHost => lan.hosts[0] as DebianHost
  const nextAddress = (): string => (lan.hosts[turn++ % 3] as DebianHost).address
  const queryNotes = (sql: string): Promise<string[]> =>
    querySite(nextAddress, sql, hostOf('notes'))

  /** Lists the ids of a volume's copies of one kind. */
  async function copiesOf(volume: string, kind: string): Promise<string[]> {
    const [{ Copies }] = JSON.parse(await first().run(`meshctl volume inspect ${volume}`)) as [
      { Copies: { ID: string; Kind: string }[] },
    ]
    return Copies.filter(({ Kind }) => Kind === kind).map(({ ID }) => ID)
  }

  /** Lists the running tasks with their start times, so that a restart counts as a change too. */
  const runningTasks = (): Promise<string[]> =>
    runOnAll(
      lan,
      "docker ps --quiet --filter label=mesh.service | xargs docker inspect -f '{{.Name}} {{.State.StartedAt}}' | sort",
    )

  /** Builds the example of both releases, and saves the images as `VERSION.tar`. */
  async function saveImages(): Promise<void> {
    const folders = {
      [previousVersion]: exampleOf(previousCheckout),
      [productVersion]: exampleOf(productRoot),
    }
    await using engine = new AsyncDisposableStack()
    const socket = await startBuildEngine(engine, Object.values(folders))

    const env = { DOCKER_HOST: `unix://${socket}`, DOCKER_BUILDKIT: '0' }
    for (const [version, folder] of Object.entries(folders)) {
      const script = `docker build -t postgres-ha ${folder}; docker save -o ${lan.share}/${version}.tar postgres-ha`
      await outputOf(runProgram('sh', ['-ec', script], { env, timeoutMs: 900_000 }), script)
    }
  }

  /** Gives the first host a release's files of the example, and pushes their image. */
  async function useExampleOf(checkout: string, version: string): Promise<void> {
    cpSync(exampleOf(checkout), lan.share, { recursive: true })
    await first().run(`docker load -i ${version}.tar; meshctl image push postgres-ha`)
  }

  const waitUntilReplicating = (): Promise<void> =>
    eventually(
      async () => {
        assertReplicates(await first().run('meshctl exec db_pg curl -fsSm5 localhost:8008/cluster'))
      },
      180_000,
      2000,
    )

  async function deploySqliteSites(environment = { VERSION: '1' }): Promise<void> {
    for (const [stack, service] of Object.entries(sqliteSites)) {
      const file = sqliteSiteFile(hostOf(stack), { ...service, environment })
      writeFileSync(join(lan.share, `${stack}.yaml`), file)
      await first().run(`meshctl stack deploy -c ${stack}.yaml ${stack}`)
    }
  }

  /** Runs `action` while each site gets requests through every node, and returns those that failed. */
  async function failuresOf(
    [host, ...others]: readonly string[],
    action: () => Promise<unknown>,
  ): Promise<object[]> {
    if (host === undefined) return action().then(() => [])
    const load = {
      urls: lan.hosts.map(({ address }) => `https://${address}/visit`),
      headers: { host },
      periodMs: 100,
      keepAliveClients: host === siteHost ? lan.hosts.length : 0,
    }

    let inner: object[] = []
    const failed = await failuresDuring(
      load,
      async () => (inner = await failuresOf(others, action)),
    )
    return [...failed.map((it) => ({ host, ...it })), ...inner]
  }

  /** Runs `action` while visitors write to all sites. No request may fail, and no confirmed write may be lost. */
  async function underLoad(action: () => Promise<unknown>): Promise<void> {
    const failed = await failuresOf([siteHost, ...Object.keys(sqliteSites).map(hostOf)], action)
    if (failed.length > 0) {
      const log = 'journalctl --unit meshd --output short-precise --lines 200'
      console.log((await runOnAll(lan, log)).join('\n'))
    }
    assert.deepEqual(failed, [])
    await assertNoWriteIsLost()
  }

  async function withoutRestart(action: () => Promise<unknown>): Promise<void> {
    const tasks = await runningTasks()
    await underLoad(action)
    assert.deepEqual(await runningTasks(), tasks)
  }

  async function assertNoWriteIsLost(): Promise<void> {
    for (const ledger of ledgers) {
      await ledger.waitForWrites()
      await ledger.assertComplete()
      console.log(`0 of ${ledger.count} confirmed writes are lost`)
    }
  }

  before(async () => {
    lan = scope.use(new DebianLan())
    await lan.boot(['bookworm', 'trixie', 'trixie'])
    await buildPackages(lan.share, '--no-compress')
    await buildPreviousPackage(lan.share)
    await saveImages()
    await runOnAll(lan, 'apt install --yes restic rclone rsync')
    await runOnAll(lan, installScript(previousVersion))
    await formCluster(lan)
  })
  after(() => scope.disposeAsync())

  test('runs on three machines, with sites that write', async () => {
    const versions = await runOnAll(lan, 'meshctl version --format {{.Server.Version}}')
    assert.deepEqual(versions, Array(3).fill(previousVersion))

    await useExampleOf(previousCheckout, previousVersion)
    await first().run(`meshctl edge enable\n${createSecrets}\n${deployDatabase}`)
    await waitUntilReplicating()

    const folder = {
      write: (file: string, content: string) => writeFileSync(join(lan.share, file), content),
      run: (script: string) => first().run(script),
    }
    await deployShop(folder, 'db')
    folder.write('worker.yaml', workerFile)
    await first().run(deployWholeShop)
    await first().run(
      "meshctl exec db_pg on-primary psql -c 'set role app; create table visits ()'",
    )

    ledgers.push(scope.use(await startVisitor(nextAddress)))

    await runOnAll(lan, 'mkdir /srv/notes /usr/local/pages')
    await first().run(pushWiki)
    await deploySqliteSites({ VERSION: '0' })
    await deploySqliteSites()
    for (const host of Object.keys(sqliteSites).map(hostOf)) {
      await querySite(nextAddress, 'create table visits (id integer primary key)', host)
      ledgers.push(scope.use(await startVisitor(nextAddress, 1, host)))
    }
    await assertNoWriteIsLost()
  })

  test('makes a backup', async () => {
    await queryNotes("create table marks as select 'before the backup'")
    await first().run('meshctl backup target add local node:h3; meshctl backup run notes')
    ;[formerBackup = ''] = await copiesOf('/srv/notes', 'backup')
    assert.notEqual(formerBackup, '')
    await queryNotes("insert into marks values ('after it')")
  })

  for (const number of [1, 2, 3]) {
    test(`fails no request and loses no write in the upgrade of machine ${number}`, () =>
      withoutRestart(() => upgrade(lan.hosts[number - 1] as DebianHost)))
  }

  test('keeps the restore point, and backs up the folder below /usr/local', () =>
    withoutRestart(async () => {
      assert.equal((await copiesOf('/srv/notes', 'restore-point')).length, 1)
      await first().poll('meshctl backup run pages')
      assert.notDeepEqual(await copiesOf('/usr/local/pages', 'backup'), [])
    }))

  test('fails no request and loses no write in the rotation of the CA', async () => {
    const oldCa = await first().run('meshctl swarm ca')

    await withoutRestart(async () => {
      await first().run('meshctl swarm ca --rotate --quiet')
      // A node that restarts has to connect with its new certificate.
      for (const host of lan.hosts) {
        await host.run('systemctl restart meshd')
        await host.poll(`[ "$(meshctl node ls | grep -cE ' Ready .*(Reachable|Leader)')" = 3 ]`)
      }
    })
    assert.notEqual(await first().run('meshctl swarm ca'), oldCa)
  })

  test('fails no request and loses no write in a deploy of each unchanged stack', () =>
    underLoad(async () => {
      await first().run(`${deployDatabase}\n${deployWholeShop}`)
      await deploySqliteSites()
    }))

  test('fails no request and loses no write in an update of the sites with a folder and a VOLUME', () =>
    underLoad(() => deploySqliteSites({ VERSION: '2' })))

  // The primary restarts in this update, so writes pause, as the example's README says.
  test("loses no write in the update to this release's example", async () => {
    await useExampleOf(productRoot, productVersion)
    await first().run(deployDatabase)
    await waitUntilReplicating()
    await first().run('meshctl service run db_replication')

    await assertNoWriteIsLost()
    const errors = (await findingsOn(first())).filter(({ Severity }) => Severity === 'error')
    assert.deepEqual(errors, [])
  })

  test('restores the backup of the previous release', async () => {
    await first().run(`meshctl volume restore /srv/notes --from ${formerBackup} --yes`)
    assert.deepEqual(await queryNotes('select * from marks'), ['before the backup'])
  })
})
