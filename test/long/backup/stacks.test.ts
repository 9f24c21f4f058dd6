// The backups of a stack on real engines, with the real restic and rsync.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const scope = new AsyncDisposableStack()
let fixture: EngineFixture
let n1: Machine
let n2: Machine

before(async () => {
  fixture = scope.use(await EngineFixture.ofEngines(['current', 'current', 'current']))
  ;[n1, n2] = fixture.machines
  // A schedule that is far away leaves every backup to the test.
  await ok(n1, 'backup', 'target', 'add', 'local', 'node:n1', '--schedule', '0 0 29 2 *')
})
after(() => scope.disposeAsync())

/** Creates the service `STACK_NAME` on a machine. */
const create = (name: string, { name: node }: Machine, flags: string[], script: string) =>
  ok(
    n1,
    ...['service', 'create', '--no-resolve-image', '--init', `--name=${name}`, ...flags],
    ...[
      `--label=com.docker.stack.namespace=${name.split('_')[0]}`,
      `--constraint=node.hostname==${node}`,
    ],
    ...['busybox', 'sh', '-c', script],
  )

const dataOf = ({ engine }: Machine, volume: string): string =>
  join(engine?.volumeDir(volume) ?? '', '_data')

const listed = async (name: string, field: string): Promise<string[]> =>
  (await ok(n1, 'backup', 'ls', `--format={{.${field}}}`, name)).trim().split('\n')

test('a restored stack has the file that its row names', async () => {
  const link = join(fixture.dir, 'link')
  mkdirSync(link)
  execFileSync('mkfifo', ['request', 'response'], { cwd: link })
  writeFileSync(join(link, 'on'), '')
  const mounts = (volume: string) => [
    `--mount=src=${volume},dst=/data`,
    `--mount=type=bind,src=${link},dst=/link,readonly`,
  ]

  // The site writes a file, points the row at it, and only then deletes the former file.
  const db =
    'exec 3<>/link/request 4<>/link/response; while read n <&3; do echo $n >/data/new; mv /data/new /data/last; echo >&4; done'
  const web =
    'exec 3<>/link/request 4<>/link/response; n=0; while sleep 0.05; do [ -e /link/on ] || continue; n=$((n + 1)); echo >/data/$n; echo $n >&3; read _ <&4; rm -f /data/$((n - 1)); done'
  await create('cloud_db', n2, mounts('rows'), db)
  await create('cloud_web', n2, mounts('files'), web)
  await waitFor('the first row is written', () => readdirSync(dataOf(n2, 'rows')).includes('last'))

  for (const _ of [1, 2]) await ok(n1, 'backup', 'run', 'cloud')
  rmSync(join(link, 'on'))
  await ok(n1, 'volume', 'restore', 'cloud', '--yes')
  const row = readFileSync(join(dataOf(n2, 'rows'), 'last'), 'utf8').trim()
  assert.ok(readdirSync(dataOf(n2, 'files')).includes(row))
})

test('a stack on two nodes has one instant, and its unchanged volume keeps its snapshot', async () => {
  await create('wide_idle', n1, ['--mount=src=idle,dst=/data'], 'echo once >/data/file; sleep 1d')
  await create(
    'wide_busy',
    n2,
    ['--mount=src=busy,dst=/data'],
    'while sleep 0.1; do echo >>/data/file; done',
  )
  await waitFor(
    'the unchanged volume has a snapshot twice',
    async () => {
      await ok(n1, 'backup', 'run', 'wide')
      const [newest, previous] = await listed('idle', 'ID')
      return newest === previous
    },
    120_000,
  )

  assert.deepEqual(await listed('idle', 'Time'), await listed('busy', 'Time'))
  writeFileSync(join(dataOf(n1, 'idle'), 'later'), '')
  assert.doesNotMatch(await ok(n1, 'volume', 'restore', 'wide', '--yes'), /apart/)
  assert.deepEqual(readdirSync(dataOf(n1, 'idle')), ['file'])
})

test('a dump takes no backup of the uploads away, and a container that is not paused is named', async () => {
  const folder = join(fixture.dir, 'wiki')
  for (const part of ['cache', 'other']) mkdirSync(join(folder, part), { recursive: true })
  writeFileSync(join(folder, 'rows'), 'row\n')
  const labels = ['dump=cat /db/rows', 'verify=grep row', 'exclude=/db/cache'].map(
    (it) => `--label=mesh.backup.${it}`,
  )
  const mounts = [`--mount=type=bind,src=${folder},dst=/db`, '--mount=src=uploads,dst=/uploads']
  await create('wiki_web', n2, [...labels, ...mounts], 'echo photo >/uploads/1; sleep 1d')
  await n2.engine?.docker(
    'run',
    '-d',
    '--init',
    '--name=beside',
    `-v${folder}/other:/data`,
    'busybox',
    'sleep',
    '1d',
  )

  const { code, stderr } = await n1.daemon.meshctl('backup', 'run', 'wiki')
  assert.equal(code, 0, stderr)
  assert.match(stderr, /wiki may not be of one instant, .* not beside;/)
  assert.equal((await ok(n1, 'backup', 'verify', 'wiki')).match(/^verified/gm)?.length, 3)
  assert.match(await ok(n1, 'backup', 'ls'), /Left out by a label:\n +wiki_web +\S+wiki\/cache/)

  for (const name of ['wiki_web.dump', 'uploads']) {
    assert.equal((await ok(n1, 'backup', 'dump', name)).trim(), 'row')
  }
  await ok(n1, 'volume', 'restore', 'uploads', '--as=old', '--node=n2', '--yes')
  assert.equal(readFileSync(join(dataOf(n2, 'old'), '1'), 'utf8'), 'photo\n')
})
