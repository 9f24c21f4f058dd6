// The `./` mounts of `stack deploy`, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, mkdtempDisposableSync } from 'node:fs'
import { readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { projectNodeOf } from '#model/deploy-notes.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { serviceByName } from '#model/service.ts'
import { nameForPath } from '#model/anonymous-volumes.ts'
import { writeShipped } from '#node/agent/shipped-folder.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { packFiles, unpackFiles } from '#wire/shipped-files.ts'

const named = (path: string): string => nameForPath('s', path)

/** Starts an API that the folder `node` reaches by its socket, and every other folder by TCP. */
async function setUp(t: TestContext) {
  const stack = new AsyncDisposableStack()
  t.after(() => stack.disposeAsync())
  const api = stack.use(await startApi())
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
  const shipped = (path: string) => {
    const { Data = '' } =
      dataByName(api.mesh.view().catalog, 'secret', named(path))?.body.Spec ?? {}
    return unpackFiles(Buffer.from(Data, 'base64')) ?? []
  }
  return { root, write, deploy, serviceOf, mountsOf, shipped }
}

test('from elsewhere, files are shipped, and an empty writable folder becomes a volume', async (t) => {
  const { root, write, deploy, mountsOf, shipped } = await setUp(t)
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

  const offsets = { uid: 0, gid: 0 }
  await writeShipped(join(root, 'script'), shipped('./run.sh'), [], offsets)
  await writeShipped(
    join(root, 'site'),
    shipped('./site'),
    [{ path: 'a/b', isFile: true }],
    offsets,
  )
  assert.equal(statSync(join(root, 'script')).mode & 0o777, 0o755)
  assert.equal(readFileSync(join(root, 'script'), 'utf8'), 'text')
  assert.ok(['css/empty.css', 'a/b'].every((it) => statSync(join(root, 'site', it)).isFile()))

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
    shipped('./site').map(({ path }) => path.join('/')),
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

test('a folder above the limit is refused, and so is a loop of links', async (t) => {
  const { root, write, deploy } = await setUp(t)
  write('ci/big/blob', randomBytes(600_000))
  write('ci/loop/file')
  symlinkSync('.', join(root, 'ci/loop/again'))
  const { code, err } = await deploy('ci', { a: ['./big:/big:ro', './loop:/loop:ro'] })
  assert.equal(code, 1)
  assert.match(err, /\.\/big to the nodes: it is above the limit.*put it into the image/)
  assert.match(err, /cannot copy \.\/loop/)
})

test('a node unpacks only what a deploy can have packed', () => {
  const entry = { mode: 0o644, uid: 0, gid: 0, data: Buffer.from('text') }
  assert.equal(unpackFiles(Buffer.from('text')), null)
  for (const name of ['..', 'a/b', '']) {
    assert.equal(unpackFiles(packFiles([{ ...entry, path: [name] }])), null)
  }
})
