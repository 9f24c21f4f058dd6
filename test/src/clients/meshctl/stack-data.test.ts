// What `stack deploy` says and refuses about a service's data, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, renameSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { parse } from 'yaml'
import { nameForPath } from '#model/anonymous-volumes.ts'
import { updateChange } from '#model/catalog-object.ts'
import { serviceByName } from '#model/service.ts'
import { howToLabel } from '#model/volumes/mount-hints.ts'
import { createVolume } from '#model/volumes/volume.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

async function setUp(t: TestContext) {
  const scope = new AsyncDisposableStack()
  t.after(() => scope.disposeAsync())
  const api = scope.use(await startApi())
  api.mesh.useDocker()
  const root = scope.use(mkdtempDisposableSync(join(tmpdir(), 'data-'))).path

  const deployFile = (file: object, ...flags: string[]) => {
    writeFileSync(join(root, 'c.yml'), JSON.stringify(file))
    const args = ['stack', 'deploy', '-d', '--resolve-image=never', '-c', join(root, 'c.yml')]
    return meshctl(api.socketPath, [...args, ...flags, 's'])
  }
  const deploy = (db: object, volumes: object = {}, ...flags: string[]) =>
    deployFile({ services: { db: { image: 'db:1', ...db } }, volumes }, ...flags)
  const service = () => serviceByName(api.mesh.view().catalog, 's_db') ?? assert.fail()
  const giveHome = (Name: string, Services = ['s_db']) =>
    api.mesh.propose([createVolume(Name, { Name, Home: api.mesh.self, Epoch: 1, Services })])
  const keepVolumeOfImage = async (Path: string) => {
    const stored = api.mesh.view().catalog.get('service', service().id) ?? assert.fail()
    const KeptPaths = [{ Path, IsOfImage: true }] as const
    await api.mesh.propose([updateChange(stored, { ...service().body, KeptPaths })])
    await giveHome(nameForPath('s_db', Path))
  }
  const sources = () => service().template.settings.Mounts?.map(({ Source }) => Source)
  return { root, deploy, deployFile, giveHome, keepVolumeOfImage, sources }
}

/** Reads the texts to paste from a hint, as a user who follows it. */
function pastedFrom(hint: string): [service: object, volumes: object] {
  const [line = '', declaration = '{}'] =
    hint
      .split('try:')
      .at(-1)
      ?.match(/(?<=[\s]`)[^`]+/g) ?? []
  return [{ volumes: parse(line) }, parse(declaration)]
}

test("another volume's name, or none, is a risk, and its hint keeps the data", async (t) => {
  const { deploy, giveHome, sources } = await setUp(t)
  await succeeded(deploy({ volumes: ['data:/data'] }, { data: {} }))
  await giveHome('s_data')

  const renamed = [{ volumes: ['pg:/data'] }, { pg: {} }] as const
  for (const db of [renamed[0], {}, { tmpfs: ['/data'] }, { volumes: ['/data'] }]) {
    const { code, err } = await deploy(db, renamed[1])
    assert.notEqual(code, 0)
    assert.match(err, /its data would stay behind in s_data \(risk data:s_data:s\)/)
    await succeeded(deploy(...pastedFrom(err)))
    assert.deepEqual(sources(), ['s_data'])
  }

  await succeeded(deploy({ volumes: ['data:/elsewhere'] }, { data: {} }))
  await succeeded(deploy(...renamed, '--accept=data:s_data:s'))
  assert.deepEqual(sources(), ['s_pg'])
})

test("an image's volume that is mounted under the stack's prefix is a risk", async (t) => {
  const { deploy, keepVolumeOfImage, sources } = await setUp(t)
  await succeeded(deploy({}))
  await keepVolumeOfImage('/sites')

  const name = nameForPath('s_db', '/sites')
  const { code, err } = await deploy({ volumes: [`${name}:/sites`] }, { [name]: {} })
  assert.notEqual(code, 0)
  await succeeded(deploy(...pastedFrom(err)))
  assert.deepEqual(sources(), [name])
})

test('the hints for two volumes at a `data` can both be followed', async (t) => {
  const { deploy, giveHome, sources } = await setUp(t)
  const deployWith = (pg: string, kv: string) =>
    deploy({ volumes: [`${pg}:/pg/data`, `${kv}:/data`] }, { [pg]: {}, [kv]: {} })
  await succeeded(deployWith('pg', 'kv'))
  for (const name of ['s_pg', 's_kv']) await giveHome(name)

  const { err } = await deployWith('pg2', 'kv2')
  const pasted = err.split('to keep the data,').slice(1).map(pastedFrom)
  const volumes = pasted.flatMap(([service]) => Object.values(service).flat())
  await succeeded(deploy({ volumes }, Object.assign({}, ...pasted.map(([, it]) => it))))
  assert.deepEqual(sources()?.toSorted(), ['s_kv', 's_pg'])
})

test('a pruned service leaves its data to its new name only by the hint', async (t) => {
  const { deploy, deployFile, giveHome, keepVolumeOfImage } = await setUp(t)
  await succeeded(deploy({ volumes: ['data:/data'] }, { data: {} }))
  await giveHome('s_data')
  await keepVolumeOfImage('/sites')
  const replaceBy = (pg: object, volumes: object) =>
    deployFile({ services: { pg: { image: 'db:2', ...pg } }, volumes }, '--prune', '--dry-run')

  const both = await replaceBy({ volumes: ['pg:/data'] }, { pg: {} })
  assert.match(both.err, /s_pg would find s_pg, .* stay behind in s_data \(risk/)
  await succeeded(replaceBy({ image: 'other:1', volumes: ['pg:/data'] }, { pg: {} }))

  const { code, err } = await replaceBy({ volumes: ['data:/data'] }, { data: {} })
  assert.notEqual(code, 0)
  assert.match(err, /s_pg would find nothing at \/sites/)
  await succeeded(replaceBy(...pastedFrom(err)))
})

test('a renamed folder is a risk, unless its files have moved too', async (t) => {
  const { root, deploy, giveHome, sources } = await setUp(t)
  mkdirSync(join(root, 'data'))
  writeFileSync(join(root, 'data/rows'), '1')
  await succeeded(deploy({ volumes: ['./data:/data'] }))
  await giveHome(join(root, 'data'))

  const { code, err } = await deploy({ volumes: ['./db:/data'] })
  assert.notEqual(code, 0)
  await succeeded(deploy(...pastedFrom(err)))
  assert.deepEqual(sources(), [join(root, 'data')])

  renameSync(join(root, 'data'), join(root, 'db'))
  await succeeded(deploy({ volumes: ['./db:/data'] }))
})

test('the plan says what a new image and the cache label do to a VOLUME', async (t) => {
  const { deploy, keepVolumeOfImage } = await setUp(t)
  await succeeded(deploy({}))
  await keepVolumeOfImage('/html')
  const planOf = async (db: object) => (await succeeded(deploy(db, {}, '--dry-run'))).out

  assert.doesNotMatch(await planOf({ environment: ['A=1'] }), /html/)
  assert.match(await planOf({ image: 'db:2' }), /^ {2}the VOLUME \/html keeps .* code$/m)

  const hint = howToLabel('mesh.volume.cache', '/html', { 'mesh.volume.cache': '/cache' })
  const labels = parse(hint.split('`')[1] ?? '')
  assert.deepEqual(labels, { 'mesh.volume.cache': '/cache,/html' })
  assert.match(await planOf({ deploy: { labels } }), /image's files in \/html; .* stay in volume/)
})

test('a difference from docker stack is told until the stack follows Compose', async (t) => {
  const { root, deploy } = await setUp(t)
  writeFileSync(join(root, 'db.env'), "KEY='a b'\n")
  const warningsOf = async (...flags: string[]) =>
    (await succeeded(deploy({ env_file: 'db.env' }, {}, ...flags))).err

  assert.match(await warningsOf('--dry-run'), /docker stack takes/)
  await warningsOf('--compat=swarm')
  assert.match(await warningsOf(), /docker stack takes/)
  assert.doesNotMatch(await warningsOf(), /warning/)
})

const fileOf = (image: string) => ({
  services: {
    web: { image, volumes: ['html:/html:z', '/usr/local/src/wiki:/wiki:Z'] },
    cron: { image, command: 'cron', volumes: ['html:/html:z'] },
    pool: {
      image,
      deploy: { replicas: 2 },
      volumes: [
        'spool:/spool',
        { type: 'bind', source: '/a', target: '/a', bind: { selinux: 'z' } },
      ],
    },
  },
  volumes: { html: {}, spool: {} },
  networks: { default: { driver: 'bridge' } },
})

test('a correct file gets no warning in its second deploy', async (t) => {
  const { deployFile, giveHome } = await setUp(t)
  const first = await succeeded(deployFile(fileOf('app:1')))
  assert.deepEqual(first.err.match(/can read and change|do not share|also written|ignored/g), [
    'can read and change',
    'do not share',
  ])
  for (const name of ['s_html', '/usr/local/src/wiki']) await giveHome(name, ['s_web', 's_cron'])
  assert.doesNotMatch((await succeeded(deployFile(fileOf('app:2')))).err, /warning/)
})
