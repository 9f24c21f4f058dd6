// The `./` mounts of `stack deploy`, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, mkdtempDisposableSync } from 'node:fs'
import {
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { buffer } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { homeConstraintsOf, projectNodeOf } from '#model/deploy-notes.ts'
import { wantedBlobsOf } from '#model/images/retention.ts'
import { parseProjectFile } from '#model/project-data.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { serviceByName } from '#model/service.ts'
import { nameForPath } from '#model/anonymous-volumes.ts'
import { nameInCopy } from '#model/volumes/stack-copy.ts'
import { createVolume } from '#model/volumes/volume.ts'
import { withMountPoints } from '#node/agent/shipped-folder.ts'
import { shippedFilesOf, type ReadBlob } from '#node/agent/task-files.ts'
import { prepareProjectVolumes } from '#node/containers/docker/project-data.ts'
import { writeShipped } from '#node/containers/write-shipped.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { linkMode, packFiles, unpackFiles } from '#wire/shipped-files.ts'

const named = (path: string): string => nameForPath('s', path)

/** Starts an API that the folder `node` reaches by its socket, and every other folder by TCP. */
async function setUp(t: TestContext) {
  const stack = new AsyncDisposableStack()
  t.after(() => stack.disposeAsync())
  const api = stack.use(await startApi({}, { nodes: ['n1'] }))
  const root = stack.use(mkdtempDisposableSync(join(tmpdir(), 'mounts-'))).path
  const proxy = stack.use(createServer((it) => it.pipe(connect(api.socketPath)).pipe(it)))
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const remote = { MESH_HOST: `tcp://127.0.0.1:${(proxy.address() as AddressInfo).port}` }

  const write = (path: string, content: string | Buffer = 'text'): string => {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), content)
    return join(root, path)
  }
  const deploy = (folder: string, mounts: Record<string, string[]>, ...flags: string[]) => {
    const services = Object.entries(mounts).map(([key, volumes]) => [key, { image: key, volumes }])
    const file = write(
      `${folder}/c.yml`,
      JSON.stringify({ services: Object.fromEntries(services) }),
    )
    const args = ['stack', 'deploy', '-d', '--resolve-image=never', '-c', file, ...flags, 's']
    return meshctl(api.socketPath, args, { env: folder === 'node' ? {} : remote })
  }
  const serviceOf = (key: string) => serviceByName(api.mesh.view().catalog, `s_${key}`)
  const mountsOf = (key: string): string[] => {
    const { Mounts = [], Secrets = [] } = serviceOf(key)?.template.settings ?? {}
    return [
      ...Mounts.map(({ Source, Target, ReadOnly, VolumeOptions }) =>
        [Source, VolumeOptions?.Subpath, Target, ReadOnly && 'ro'].filter(Boolean).join(':'),
      ),
      ...Secrets.map(({ File }) => `copy:${File.Name}`),
    ]
  }
  /** Returns the files of a service's copy, as its node reads them. */
  const shipped = async (path: string) => {
    const { catalog } = api.mesh.view()
    const { id = '', name = '' } = dataByName(catalog, 'secret', named(path)) ?? {}
    const readBlob: ReadBlob = (blob) => api.blobs.read(blob, t.signal, buffer)
    return (
      (await shippedFilesOf({ kind: 'secret', id, name, file: undefined }, catalog, readBlob)) ?? []
    )
  }
  /** Writes a copy as a node does, and returns its path. */
  const unpack = async (path: string, ...inner: { path: string; isFile: boolean }[]) => {
    const target = join(root, named(path))
    await writeShipped(target, withMountPoints(await shipped(path), inner), { uid: 0, gid: 0 })
    return target
  }
  return { api, root, write, deploy, serviceOf, mountsOf, shipped, unpack }
}

test('from elsewhere, files are shipped, and an empty writable folder becomes a volume', async (t) => {
  const { write, deploy, mountsOf, unpack } = await setUp(t)
  const mounts = { a: ['./run.sh:/run.sh', './site:/site:ro', './data:/data', '/cache'] }
  for (const folder of ['laptop', 'ci']) {
    chmodSync(write(`${folder}/run.sh`), 0o755)
    write(`${folder}/site/css/empty.css`, '')
  }
  write('laptop/data/logs/.gitkeep')

  const { out, err } = await succeeded(deploy('laptop', mounts))
  assert.doesNotMatch(err, /not copied/)
  assert.deepEqual(out.split('\n').slice(0, 4), [
    `mount ./data at s_a:/data: volume ${named('./data')}`,
    'mount ./run.sh at s_a:/run.sh: a copy, which becomes read-only',
    'mount ./site at s_a:/site: a read-only copy',
    `mount an anonymous volume at s_a:/cache: volume ${nameForPath('s_a', '/cache')}`,
  ])
  assert.deepEqual(mountsOf('a').slice(2), ['copy:/run.sh', 'copy:/site'])
  assert.match((await deploy('ci', mounts)).out, /^no changes$/m)

  const script = await unpack('./run.sh')
  const site = await unpack('./site', { path: 'a/b', isFile: true })
  assert.equal(statSync(script).mode & 0o777, 0o755)
  assert.equal(readFileSync(script, 'utf8'), 'text')
  assert.ok(['css/empty.css', 'a/b'].every((it) => statSync(join(site, it)).isFile()))

  // A checkout that lacks the files keeps their last copy.
  assert.match((await deploy('bare', mounts)).out, /^no changes$/m)
})

test('a writable folder with files is an error, unless the service has its data', async (t) => {
  const { write, deploy, serviceOf, mountsOf } = await setUp(t)
  const mounts = { a: ['./data:/data'] }
  write('laptop/data/db')
  const { code, err } = await deploy('laptop', mounts)
  assert.deepEqual([code, serviceOf('a')], [1, undefined])
  assert.match(err, /\.\/data has files.*:ro.*named volume.*deploy it there/)

  await succeeded(deploy('ci', mounts))
  assert.match((await succeeded(deploy('laptop', mounts))).err, /files in \.\/data are not copied/)
  await succeeded(deploy('node', mounts))
  assert.deepEqual(mountsOf('a'), [`${named('./data')}:/data`])
})

test("on a node, paths are that node's, and a deploy from elsewhere keeps its data", async (t) => {
  const { root, write, deploy, serviceOf, mountsOf } = await setUp(t)
  const mounts = ['./data:/data', './conf:/conf:ro']
  for (const folder of ['node', 'ci']) write(`${folder}/conf`)
  await succeeded(deploy('node', { a: mounts }, '--dry-run'))
  assert.ok(!existsSync(join(root, 'node/data')))

  await succeeded(deploy('node', { a: mounts }))
  assert.ok(existsSync(join(root, 'node/data')))
  assert.deepEqual(mountsOf('a'), [`${root}/node/data:/data`, `${root}/node/conf:/conf:ro`])

  await succeeded(deploy('ci', { a: mounts, b: ['./data/sub:/sub'] }))
  assert.deepEqual(mountsOf('a'), [`${root}/node/data:/data`, 'copy:/conf'])
  assert.deepEqual(mountsOf('b'), [`${root}/node/data/sub:/sub`])
  const spec = serviceOf('a')?.body.Spec
  assert.ok(spec && projectNodeOf(spec))

  await succeeded(deploy('ci', { renamed: ['./data:/db', './other:/other'] }, '--prune'))
  assert.deepEqual(mountsOf('renamed'), [`${root}/node/data:/db`, `${named('./other')}:/other`])
})

test('the restore of a copy can name the volume that its first deploy takes for a folder', async (t) => {
  const { api, root, deploy } = await setUp(t)
  await succeeded(deploy('node', { a: ['./data:/data', `${root}/node/fixed:/fixed`] }))
  const inCopy = (folder: string) =>
    nameInCopy(api.mesh.view().catalog, `${root}/node/${folder}`, { stack: 's', copy: 't' })
  const Name = inCopy('data') ?? assert.fail()
  assert.equal(inCopy('fixed'), null)

  const Home = api.mesh.self
  api.mesh.apply([createVolume('v'.repeat(25), { Name, Home, Epoch: 1, Services: [] })])
  const args = ['stack', 'deploy', '-d', '--resolve-image=never', '-c', `${root}/node/c.yml`, 't']
  const { out } = await meshctl(api.socketPath, [...args, '--dry-run'])
  assert.ok(out.includes(`mount ./data at t_a:/data: volume ${Name}`), out)
})

test("a service with a volume learns of the node that has its stack's folders", async (t) => {
  const { deploy, serviceOf } = await setUp(t)
  await succeeded(deploy('node', { db: ['/var/db'], web: ['./uploads:/uploads'] }))
  const [db, web] = ['db', 'web'].map((key) => serviceOf(key)?.body.Spec ?? assert.fail())
  assert.ok(db && web)
  assert.deepEqual(homeConstraintsOf(db), [`node.id==${projectNodeOf(web)}`])
})

test('all services get the same data at a path, also within another path', async (t) => {
  const { write, deploy, mountsOf, shipped } = await setUp(t)
  write('ci/site/index.html')
  write('ci/site/uploads/.keep')
  const mounts = {
    a: ['./certs:/certs', './site/uploads:/uploads'],
    b: ['./certs:/certs:ro', './site:/www:ro'],
  }
  await succeeded(deploy('ci', mounts))
  const certs = named('./certs')
  const uploads = named('./site/uploads')
  assert.deepEqual(mountsOf('b'), [`${certs}:/certs:ro`, `${uploads}:/www/uploads:ro`, 'copy:/www'])
  assert.deepEqual(
    (await shipped('./site')).map(({ path }) => path.join('/')),
    ['', 'index.html'],
  )

  await succeeded(deploy('ci', { ...mounts, c: ['./certs/live:/live:ro'] }))
  assert.deepEqual(mountsOf('c'), [`${certs}:live:/live:ro`])
})

test('nothing from outside the project is shipped unless that is accepted', async (t) => {
  const { root, write, deploy, serviceOf } = await setUp(t)
  write('shared/conf')
  write('ci/site/index.html')
  symlinkSync(write('key'), join(root, 'ci/site/link'))
  const mounts = { a: ['../shared:/shared:ro', './site:/site:ro'] }

  const { code, err } = await deploy('ci', mounts)
  assert.deepEqual([code, serviceOf('a')], [4, undefined])
  const flags = ['data:../key:s', 'data:../shared:s'].flatMap((id) => ['--accept', id])
  assert.ok(err.includes(flags.join(' ')), err)
  await succeeded(deploy('ci', mounts, ...flags))
})

const latin1 = (folder: string) => Buffer.concat([Buffer.from(`${folder}/men`), Buffer.of(0xfc)])

test('links and names arrive as they are', async (t) => {
  const { root, write, deploy, unpack } = await setUp(t)
  const names = [
    'Menü',
    'Menü'.normalize('NFD'),
    'a b',
    '-rf',
    '.env',
    'line\nbreak',
    'back\\slash',
  ]
  for (const name of names) write(`ci/conf/all/${name}`, name)
  writeFileSync(latin1(join(root, 'ci/conf')), 'soup')
  write('ci/other/file', 'beside')
  const links = {
    absolute: '/srv/meshd-test/conf/all/.env',
    dangling: 'missing',
    folder: 'all',
    loop: '.',
    self: 'self',
    log: '/dev/stdout',
  }
  for (const [name, target] of Object.entries({ ...links, out: '../other' })) {
    symlinkSync(target, join(root, 'ci/conf', name))
  }

  await succeeded(deploy('ci', { a: ['./conf:/conf:ro'] }))
  const conf = await unpack('./conf', { path: 'absolute/point', isFile: false })
  for (const [name, target] of Object.entries(links)) {
    assert.equal(readlinkSync(join(conf, name)), target)
  }
  for (const name of names) assert.equal(readFileSync(join(conf, 'all', name), 'utf8'), name)
  assert.equal(readFileSync(latin1(conf), 'utf8'), 'soup')
  assert.equal(readFileSync(join(conf, 'out/file'), 'utf8'), 'beside')
})

test('a large copy stays out of the catalog, is encrypted, and is uploaded again if it is lost', async (t) => {
  const { api, write, deploy, shipped } = await setUp(t)
  const photo = randomBytes(600_000)
  write('ci/html/photo.jpg', photo)
  const mounts = { a: ['./html:/html:ro'] }
  await succeeded(deploy('ci', mounts, '--dry-run'))
  const { store } = api.blobs
  assert.equal((await store.list()).size, 0)

  await succeeded(deploy('ci', mounts))
  const { catalog } = api.mesh.view()
  assert.ok(JSON.stringify(catalog.list('secret')).length < 2000)
  const [blob = assert.fail()] = wantedBlobsOf(catalog)
  assert.ok(!(await buffer(store.read(blob))).includes(photo.subarray(300_000, 300_032)))

  await store.remove(blob)
  await assert.rejects(shipped('./html'), /no manager has sent the files/)
  assert.match((await succeeded(deploy('ci', mounts))).out, /^no changes$/m)
  assert.ok(photo.equals((await shipped('./html'))[1]?.data ?? assert.fail()))
})

test('what cannot arrive stops the deploy by its name', async (t) => {
  const { root, write, deploy, serviceOf } = await setUp(t)
  write('ci/big/blob', Buffer.alloc(32 * 2 ** 20 + 1))
  write(`ci/deep/${'d/'.repeat(64)}file`)
  write('ci/run/file')
  await using socket = createServer().listen(join(root, 'ci/run/app.sock'))
  await once(socket, 'listening')

  const mounts = { a: ['./big:/big:ro', './deep:/deep:ro', './run:/app:ro'] }
  const { code, err } = await deploy('ci', mounts)
  assert.deepEqual([code, serviceOf('a')], [1, undefined])
  assert.match(err, /\.\/big to the nodes: it is above the limit.*put it into the image/)
  assert.match(err, /deep\/(d\/){64}file is more than 64 levels deep/)
  assert.match(err, /run\/app\.sock is a socket/)
})

test('a folder of 64 levels arrives', async (t) => {
  const { write, deploy, unpack } = await setUp(t)
  const file = `${'d/'.repeat(63)}file`
  write(`ci/deep/${file}`)
  await succeeded(deploy('ci', { a: ['./deep:/deep:ro'] }))
  assert.ok(existsSync(join(await unpack('./deep'), file)))
})

test('an empty folder arrives with its owner, its mode and its subfolders', async (t) => {
  const { root, write, deploy, serviceOf } = await setUp(t)
  mkdirSync(join(root, 'laptop/private'), { recursive: true, mode: 0o700 })
  write('laptop/open/logs/.gitkeep')
  const mounts = { a: ['./open:/open', './private:/private'] }
  await succeeded(deploy('laptop', mounts))
  assert.match((await deploy('ci', mounts)).out, /^no changes$/m)

  const dataOf = (path: string): string => join(root, 'volumes', named(path), '_data')
  for (const path of ['./open', './private']) mkdirSync(dataOf(path), { recursive: true })
  const { uid, gid } = statSync(root)
  const prepare = () =>
    prepareProjectVolumes(
      { dataRoot: async () => root },
      serviceOf('a')?.template.settings.Mounts ?? [],
      { uid, gid },
    )
  await prepare()
  const modes = [dataOf('./private'), dataOf('./open'), join(dataOf('./open'), 'logs')]
  assert.deepEqual(
    modes.map((it) => statSync(it).mode & 0o777),
    [0o700, 0o777, 0o777],
  )

  // From now on the volume is the task's.
  rmSync(join(dataOf('./open'), 'logs'), { recursive: true })
  await prepare()
  assert.deepEqual(readdirSync(dataOf('./open')), [])
})

test('an empty writable file becomes a file of the node, and stays that', async (t) => {
  const { write, deploy, mountsOf } = await setUp(t)
  chmodSync(write('laptop/acme.json', ''), 0o600)
  write('laptop/blank.conf', '')
  const mounts = { a: ['./acme.json:/acme.json', './blank.conf:/blank.conf:ro'] }
  await succeeded(deploy('laptop', mounts))

  const [kept = '', copy] = mountsOf('a')
  const file = parseProjectFile(kept.replace(/:\/acme\.json$/, ''))
  assert.partialDeepStrictEqual(file, { names: ['acme.json'], mode: 0o600 })
  assert.equal(copy, 'copy:/blank.conf')
  for (const folder of ['laptop', 'ci']) {
    const { out, err } = await deploy(folder, mounts)
    assert.deepEqual([out, err], ['no changes\n', ''])
  }
})

test('a writable SQLite file with rows stops a deploy from a laptop', async (t) => {
  const { write, deploy, mountsOf, serviceOf } = await setUp(t)
  using database = new DatabaseSync(write('laptop/app.db', ''))
  database.exec('create table orders(n)')

  const { code, err } = await deploy('laptop', { a: ['./app.db:/app.db'] })
  assert.deepEqual([code === 0, serviceOf('a')], [false, undefined])
  assert.match(err, /\.\/app\.db is a writable SQLite database/)

  await succeeded(deploy('laptop', { a: ['./app.db:/app.db:ro'] }))
  assert.deepEqual(mountsOf('a'), ['copy:/app.db'])
})

test('stack rm says where each piece of data stays', async (t) => {
  const { api, deploy } = await setUp(t)
  await succeeded(deploy('ci', { a: ['./data:/data', '/srv/files:/files'] }))
  const { out } = await succeeded(meshctl(api.socketPath, ['stack', 'rm', '-d', 's']))
  assert.match(out, new RegExp(`^kept \\./data in volume ${named('./data')} `, 'm'))
  assert.match(out, /^kept \/srv\/files /m)
  assert.match(out, /^Compose would start without/m)
})

test('no control character of a path reaches the output', async (t) => {
  const { write, deploy, serviceOf } = await setUp(t)
  const name = 'a\x1b[2J\nerror-b'
  const refused = await deploy('node', { a: [`./${name}:/data`] })
  assert.deepEqual([refused.code, serviceOf('a')], [1, undefined])
  assert.match(refused.err, /has a control character/)

  write(`ci/${name}/file`)
  const shipped = await succeeded(deploy('ci', { a: [`./${name}:/data:ro`] }))
  assert.match(shipped.out, /^mount \.\/a\\x1b\[2J\\x0aerror-b at /)
  for (const { out, err } of [refused, shipped]) {
    assert.ok(!['\x1b', '\nerror-b'].some((it) => (out + err).includes(it)), out + err)
  }
})

test('a node unpacks only what a deploy can have packed', async () => {
  const folder = { path: [], mode: 0o755, uid: 0, gid: 0 }
  const file = { ...folder, path: ['file'], data: Buffer.from('text') }
  const link = { ...file, path: ['link'], mode: linkMode }
  assert.equal((await unpackFiles(packFiles([folder, file, link])))?.length, 3)

  assert.equal(await unpackFiles(Buffer.from('text')), null)
  const malformed = [
    ...['..', 'a/b', '', [46, 46]].map((name) => [folder, { ...file, path: [name] }]),
    [{ ...link, path: [] }],
    [folder, link, { ...file, path: ['link', 'file'] }],
    [folder, link, { ...folder, path: ['link'] }],
  ]
  for (const entries of malformed) assert.equal(await unpackFiles(packFiles(entries)), null)
})
