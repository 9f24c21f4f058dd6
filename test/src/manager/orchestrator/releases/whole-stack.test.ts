// Whenever meshctl ends, and whatever fails, a stack comes to rest at one version of its files.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import type { ApiRouter } from '#model/responses/extensions.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { ServedCluster, startManager, type Manager } from './served-cluster.ts'
import { settle } from './settle.ts'

/** One version of the stack's files. */
interface Version {
  readonly number: number
  /** The name of the site. */
  readonly site: string
  /** The service whose image fails. */
  readonly broken?: string
}

const first: Version = { number: 1, site: 'web' }
const second: Version = { number: 2, site: 'web' }

const releases: Readonly<Record<string, Version>> = {
  'a good release': { number: 3, site: 'web' },
  'a broken site': { number: 3, site: 'web', broken: 'web' },
  'a failed migration': { number: 3, site: 'web', broken: 'migrate' },
  'a renamed service': { number: 3, site: 'front' },
  'a renamed service that is broken': { number: 3, site: 'front', broken: 'front' },
}

const imageOf = ({ number, broken }: Version, name: string): string =>
  name === broken ? 'app:bad' : `app:${number}`

function fileOf(version: Version): object {
  const { number, site } = version
  const afterDb = { db: { condition: 'service_healthy' } }
  const afterMigration = { migrate: { condition: 'service_completed_successfully' } }
  const job = { mode: 'replicated-job', restart_policy: { condition: 'none' } }
  const services = {
    db: { image: 'db:1', volumes: ['rows:/data'], healthcheck: { test: ['CMD', 'true'] } },
    migrate: { image: imageOf(version, 'migrate'), depends_on: afterDb, deploy: job },
    [site]: {
      image: imageOf(version, site),
      depends_on: afterMigration,
      ports: [`${8000 + number}:80`],
      deploy: { replicas: 2, labels: { 'mesh.route': `shop.test:80,v${number}.shop.test:80` } },
    },
    worker: { image: imageOf(version, 'worker'), depends_on: afterMigration, configs: ['queues'] },
    nightly: {
      image: imageOf(version, 'nightly'),
      deploy: { ...job, labels: { 'mesh.job.schedule': `${number} 12 * * *` } },
    },
  }
  return { services, volumes: { rows: {} }, configs: { queues: { file: './queues' } } }
}

/** What a user sees of a stack, one line for each fact. */
type Picture = readonly string[]

function pictureOf({ number, site }: Version): Picture {
  const image = `app:${number}`
  return [
    'spec shop_db db:1',
    ...['migrate', site, 'worker', 'nightly'].map((name) => `spec shop_${name} ${image}`),
    'task db:1',
    ...Array.from({ length: 3 }, () => `task ${image}`),
    `port shop_${site} ${8000 + number}`,
    `route shop_${site} shop.test`,
    `route shop_${site} v${number}.shop.test`,
    `schedule shop_nightly ${number} 12 * * *`,
    `config shop_worker queues ${number}`,
  ].sort()
}

async function look(manager: Manager): Promise<Picture> {
  const get = async <Body>(path: string) => (await manager.call('GET', path)).json as Body
  const lines: string[] = []
  for (const { Spec, Endpoint } of await get<ApiService[]>('/services')) {
    const { Name, Labels = {}, TaskTemplate } = Spec
    for (const it of Endpoint?.Ports ?? []) lines.push(`port ${Name} ${it.PublishedPort}`)
    if (Labels['mesh.stopped'] === 'true') continue

    const { Image, Configs = [] } = TaskTemplate.ContainerSpec
    const schedule = Labels['mesh.job.schedule']
    lines.push(`spec ${Name} ${Image}`, ...(schedule ? [`schedule ${Name} ${schedule}`] : []))
    for (const { ConfigID } of Configs) {
      const config = await get<{ Spec: { Data: string } }>(`/configs/${ConfigID}`)
      lines.push(`config ${Name} ${atob(config.Spec.Data)}`)
    }
  }

  for (const { Status, Spec } of await get<ApiTask[]>('/tasks')) {
    if (Status.State === 'running') lines.push(`task ${Spec.ContainerSpec.Image}`)
  }
  const routes = (await get<ApiRouter[]>('/mesh/routes')).map(
    ({ ServiceName, Name }) => `route ${ServiceName} ${Name?.split('@')[0]}`,
  )
  return [...lines, ...new Set(routes)].sort()
}

/** Starts a cluster that has had the first and the second version. */
async function startShop(t: TestContext) {
  const scope = new AsyncDisposableStack()
  t.after(() => scope.disposeAsync())
  const directory = scope.use(mkdtempDisposableSync(join(tmpdir(), 'release-'))).path
  const cluster = new ServedCluster()
  cluster.failingImages.add('app:bad')
  const manager = scope.use(await startManager(cluster, directory))

  // Without `--quiet`, meshctl would dial the nodes' addresses.
  const deploy = (version: Version, maxWrites?: number) => {
    const path = join(directory, 'compose.yaml')
    writeFileSync(path, JSON.stringify(fileOf(version)))
    writeFileSync(join(directory, 'queues'), `queues ${version.number}`)
    const flags = ['--quiet', '--prune', '--resolve-image=never', '-c', path]
    return manager.run(['stack', 'deploy', ...flags, 'shop'], maxWrites)
  }
  for (const version of [first, second]) {
    const { code, err } = await deploy(version)
    assert.equal(code, 0, err)
  }
  settle(cluster)

  // Each cell begins here.
  const start = cluster.catalog
  const startMs = cluster.nowMs
  const records = new Map(cluster.records)
  const reset = (): void => {
    Object.assign(cluster, { catalog: start, nowMs: startMs })
    cluster.records.clear()
    for (const [id, record] of records) cluster.records.set(id, record)
  }
  const lookAtRest = (): Promise<Picture> => {
    settle(cluster)
    return look(manager)
  }
  const rollBack = () => manager.run(['stack', 'rollback', '--quiet', '--yes', 'shop'])
  return { deploy, rollBack, lookAtRest, reset }
}

type Shop = Awaited<ReturnType<typeof startShop>>

/** A deploy that is killed after some of its writes, unless it has fewer. */
interface Row {
  readonly version: Version
  readonly writes: number
}

const endOf = ({ writes }: Row, isKilled: boolean): string =>
  isKilled ? `meshctl ends after write ${writes}` : 'meshctl runs to its end'

/** Checks the stack after a deploy, and again after a rollback. Returns whether the first command was killed. */
async function checkDeploy(t: TestContext, shop: Shop, row: Row, isRepeated: boolean) {
  const { version, writes } = row
  shop.reset()
  const result = await shop.deploy(version, writes)
  const isKilled = result.code === null
  const cell = `${endOf(row, isKilled)}${isRepeated ? ', and is repeated' : ''}`

  const { code, err } = isRepeated ? await shop.deploy(version) : result
  const picture = await shop.lookAtRest()
  // A command that is killed early has deployed nothing.
  const isUntouched = code === null && picture.includes('spec shop_worker app:2')
  const serving = isUntouched || version.broken ? second : version
  await t.test(cell, () => {
    assert.deepEqual(picture, pictureOf(serving))
    if (code !== null) assert.equal(code === 0, version.broken === undefined, err)
  })

  const rollback = await shop.rollBack()
  const afterRollback = await shop.lookAtRest()
  await t.test(`${cell}, and a rollback follows`, () => {
    assert.deepEqual(afterRollback, pictureOf(serving === second ? first : second))
    assert.equal(rollback.code, 0, rollback.err)
  })
  return isKilled
}

/** Checks a rollback that does not wait for the cluster. It takes back the killed deploy, or else the one before. */
async function checkEarlyRollback(t: TestContext, shop: Shop, row: Row): Promise<void> {
  shop.reset()
  await shop.deploy(row.version, row.writes)
  const { code, err } = await shop.rollBack()
  const picture = await shop.lookAtRest()
  await t.test(`${endOf(row, true)}, and is rolled back at once`, () => {
    const serving = picture.includes('spec shop_worker app:1') ? first : second
    assert.deepEqual(picture, pictureOf(serving))
    assert.equal(code, 0, err)
  })
}

/** More transactions than a deploy of the stack makes. */
const maxWrites = 20

for (const [title, version] of Object.entries(releases)) {
  test(`${title} leaves one version`, async (t) => {
    const shop = await startShop(t)
    for (let writes = 1; writes < maxWrites; writes++) {
      const row = { version, writes }
      const isKilled = await checkDeploy(t, shop, row, false)
      await checkDeploy(t, shop, row, true)
      if (!isKilled) return assert.ok(writes > 1, 'no command was killed')
      await checkEarlyRollback(t, shop, row)
    }
    assert.fail('the deploy has no last write')
  })
}
