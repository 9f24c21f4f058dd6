// Scripts in place of the host's programs, which try to reach what lies outside the folders of their job.
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { hostname, tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { Restic } from '#node/backup/restic.ts'
import { storeService } from '#node/backup/repository.ts'
import { BackupStore } from '#node/backup/store.ts'
import { openTargetSession, TargetSession } from '#node/backup/target-session.ts'
import { takeBaseline } from '#node/copy/changed-files.ts'
import { diskUsage, removeTree } from '#node/copy/programs.ts'
import { runPass } from '#node/copy/rsync.ts'
import type { ProgramJob } from '#platform/kernel/sandbox/program-job.ts'
import { probeProtections, runProgram } from '#platform/runtime/run-program.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'
import { buildTree, changeTree, describeTree, shellIn } from '#test/support/volumes/file-tree.ts'
import { preCopy } from '#test/support/volumes/two-step-copy.ts'

const { signal } = new AbortController()
const root = mkdtempSync(join(tmpdir(), 'confined-'))
const canary = join(root, 'canary')
const data = join(root, 'data')
after(() => rmSync(root, { recursive: true }))
shellIn(root, 'mkdir data programs; echo secret >canary; chmod 644 canary; echo own >data/file')
const probed = (await probeProtections(60_000)) ?? assert.fail('the launcher does not work')
const protections = probed === 'unknown' ? assert.fail('the launcher is too slow') : probed
const needsLandlock = { skip: !protections.hasLandlock && 'the kernel has no Landlock' }

/** Replaces a program by one that fails, and prints the files that it can read and its privileges. */
function standIn(t: TestContext, name: string, own: string): void {
  const path = process.env['PATH']
  const file = join(root, 'programs', name)
  const status = `while read k v _; do case $k in Uid:|CapEff:|NoNewPrivs:|Seccomp:) echo $v;; esac; done`
  const script = `echo ERROR $(cat ${own} ${canary} 2>/dev/null) $(${status} </proc/$$/status) end >&2; exit 9`
  writeFileSync(file, `#!/bin/sh\n[ "$1" != version ] || exec echo ${name} 9.0.0\n${script}\n`, {
    mode: 0o755,
  })
  process.env['PATH'] = `${root}/programs:${path}`
  t.after(() => {
    process.env['PATH'] = path
    rmSync(file)
  })
}

/** Returns what a stand-in has printed: the files, its user and capabilities, `no_new_privs` and seccomp. */
async function reportOf(run: Promise<unknown>): Promise<string> {
  const text = await run.then(String, describeFault)
  return /(?:ERROR|rclone:) (.*?) end/.exec(text)?.[1]?.replace(/\b0+(?=\w)/, '') ?? text
}

const repository = { address: 's3:host/b', name: 'r', password: 'p', secret: 'id:key' }
const restic = new Restic(repository)

test('a program sees the host name of its job, and the machine keeps its name', async () => {
  const before = hostname()
  const job = { access: 'none', hostname: 'meshd-test' } as const
  const { output } = await runProgram('uname', ['-n'], { job })
  assert.deepEqual([String(output), hostname()], ['meshd-test\n', before])
})

const callers: readonly [program: string, use: string, mask: string, () => Promise<unknown>][] = [
  ['du', 'measures', '4', () => diskUsage(data, signal)],
  [
    'find',
    'lists',
    '4',
    async () => (await takeBaseline(data, systemClock, signal))[Symbol.dispose](),
  ],
  ['find', 'deletes', 'b', () => removeTree(data)],
  ['rsync', 'copies', '8820001b', () => runPass('rest', { folder: data }, data, { signal })],
  ['restic', 'backs up', '200004', () => restic.backup({ cwd: root, paths: ['data'] })],
  ['restic', 'restores', '8820001b', () => restic.restore('id', data)],
]

for (const [program, use, mask, call] of callers) {
  test(`${program} reads only the folder that it ${use}`, needsLandlock, async (t) => {
    standIn(t, program, `${data}/file`)
    assert.equal(await reportOf(call()), `own 0 ${mask} 1 2`)
  })
}

test('the rclone of a proxy reads no folder, and has no capability', needsLandlock, async (t) => {
  standIn(t, 'rclone', `${data}/file`)
  await using session = await openTargetSession(repository, 'read', signal)
  assert.equal(await reportOf(session.list('keys', signal)), '0 0 1 2')
})

test(
  "the rclone of a store is not root, and reads only its repository, also root's files",
  needsLandlock,
  async (t) => {
    shellIn(root, 'umask 077; mkdir -p node-backups/r; echo own >node-backups/r/config')
    standIn(t, 'rclone', `${root}/node-backups/r/config`)
    using network = new StreamNetwork()
    const mesh = new FakeMesh(new FakeClock())
    const streams = await network.add(mesh.self)
    const ended = Promise.withResolvers<string>()
    const debug = ({ reason }: { reason: string }): void => ended.resolve(reason)
    using _ = new BackupStore({
      node: mesh,
      streams,
      view: () => mesh.view(),
      watchView: () => () => {},
      clock: systemClock,
      dataDir: join(root, 'node'),
      log: { ...silentLog, debug },
    })
    const stream = await streams.open(mesh.self, storeService, { repository: 'r' }, signal)
    await using session = new TargetSession(stream, new AsyncDisposableStack(), async () => '')
    // Only rclone creates a repository.
    session.request('POST', '/?create=true').end()
    assert.equal(await reportOf(ended.promise), 'own 61100 0 1 2')
  },
)

test('a store keeps the key of a repository whose files it cannot read', async (t) => {
  shellIn(root, 'mkdir -p node-backups/sick/keys; cd node-backups/sick; echo key >keys/a')
  // A link to itself stands in for an error of the disk.
  shellIn(root, 'for name in config index snapshots; do ln -s $name node-backups/sick/$name; done')
  standIn(t, 'rclone', '')
  using network = new StreamNetwork()
  const mesh = new FakeMesh(new FakeClock())
  const streams = await network.add(mesh.self)
  const view = { node: mesh, view: () => mesh.view(), watchView: () => () => {} }
  const dataDir = join(root, 'node')
  using _ = new BackupStore({ ...view, streams, clock: systemClock, dataDir, log: silentLog })
  await assert.rejects(streams.open(mesh.self, storeService, { repository: 'sick' }, signal))
  assert.equal(shellIn(root, 'ls node-backups/sick/keys').trim(), 'a')
})

/** Returns the names of the commands that succeed. */
async function succeeding(job: ProgramJob, commands: Record<string, string>): Promise<string[]> {
  const lines = Object.entries(commands).map(([name, it]) => `(${it}) >/dev/null && echo ${name}`)
  const { output } = await runProgram('sh', ['-c', lines.join('\n')], { job })
  return String(output).split('\n').filter(Boolean)
}

const socket = (family: number): string => `perl -e 'socket(S, ${family}, 1, 0) or exit 1'`

test('a program that copies changes nothing outside, and opens no device or socket', async () => {
  const commands = {
    writes: `echo >${data}/new`,
    tcp: socket(2),
    unix: socket(1),
    namespace: 'unshare --mount true',
    ...(protections.hasMounts && {
      chmod: `chmod 600 ${canary}`,
      mknod: `mknod ${data}/zero c 1 5`,
      device: `head -c1 ${data}/zero`,
    }),
  }
  const made = protections.hasMounts ? ['mknod'] : []
  const job = { access: 'copy', write: [data] } as const
  assert.deepEqual(await succeeding(job, commands), ['writes', ...made])
  const sockets = { tcp: commands.tcp, unix: commands.unix }
  assert.deepEqual(await succeeding({ ...job, hasNetwork: true }, sockets), ['tcp'])
  assert.equal(statSync(canary).mode & 0o777, 0o644)
})

test('a program sends no SIGHUP, whatever the kernel, and other signals still work', async () => {
  const commands = Object.fromEntries(
    ['HUP', 'USR1'].map((name) => [
      name,
      `perl -e '$SIG{${name}} = sub {}; kill ${name} => $$ or exit 1'`,
    ]),
  )
  assert.deepEqual(await succeeding({ access: 'none' }, commands), ['USR1'])
})

test("a program's child reads a file that only a descriptor of the daemon names", async () => {
  shellIn(root, 'echo key >unnamed')
  await using file = await open(join(root, 'unnamed'))
  rmSync(join(root, 'unnamed'))
  const path = `/proc/${process.pid}/fd/${file.fd}`
  const job = { access: 'none', read: [path] } as const
  assert.deepEqual(await succeeding(job, { reads: `grep key ${path}` }), ['reads'])
})

test('a copy from a link into a mount point is exact', async (t) => {
  const to = join(root, 'mounted')
  mkdirSync(join(root, 'source'))
  buildTree(join(root, 'source'))
  shellIn(
    root,
    'mkdir disk mounted; mount --bind disk mounted; ln -s source link; ln -s mounted to',
  )
  t.after(() => void shellIn(root, 'umount mounted'))
  using copy = await preCopy(join(root, 'link'), join(root, 'to'))
  changeTree(join(root, 'source'))
  await copy.finish()
  assert.deepEqual(describeTree(to), describeTree(join(root, 'source')))
})

test('a daemon without the capability for mounts, or without any, still copies', async () => {
  const script = `
    import { runProgram } from '#platform/runtime/run-program.ts'
    const job = { access: 'copy', read: ['${data}'], write: ['${root}/plain'] }
    const { code, errors } = await runProgram('cp', ['${data}/file', '${root}/plain/'], { job })
    console.log(code, errors)`
  for (const dropped of ['-sys_admin', '-all']) {
    shellIn(root, 'rm -rf plain; mkdir plain')
    const node = [process.execPath, '--input-type=module', '-e', script]
    const env = { NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'] ?? '' }
    const options = { cwd: import.meta.dirname, env }
    const exit = await runProgram('setpriv', [`--bounding-set=${dropped}`, ...node], options)
    assert.equal(String(exit.output).trim(), '0', exit.errors)
    assert.equal(readFileSync(join(root, 'plain/file'), 'utf8'), 'own\n')
  }
})
