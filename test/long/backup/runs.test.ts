// Backups of a worker's volumes to S3 through a manager, on real engines, with the real restic and rsync.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { repositoryPassword } from '#node/backup/repository.ts'
import { startS3Server, type TargetServer } from '#test/support/backup/target-servers.ts'
import { DaemonCluster, runProgram, sleep, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { waitFor } from '#test/support/eventually.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'

const net = '198.18.95'
const scope = new AsyncDisposableStack()
const dir = mkdtempSync(join(tmpdir(), 'bak-'))
/** The worker's engine has a small file system. */
const dataRoot = join(dir, 'n2/data')
const volumes = join(dataRoot, 'volumes')
/** While this file exists, the final pass of a copy waits, and so its task stays paused. */
const stallFile = join(dir, 'stall')
let manager: Daemon
let worker: Daemon
let engine: LanEngine
let s3: TargetServer
let password: string

before(async () => {
  scope.defer(() => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }))
  mkdirSync(dataRoot, { recursive: true })
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=96m', 'tmpfs', dataRoot])
  scope.defer(() => void execFileSync('umount', ['--lazy', dataRoot]))
  const stall = `case "$*" in *--ignore-times*) while [ -e ${stallFile} ]; do sleep 0.1; done; esac`
  writeFileSync(join(dir, 'rsync'), `#!/bin/sh\n${stall}\nexec /usr/bin/rsync "$@"\n`, {
    mode: 0o755,
  })
  Object.assign(process.env, {
    PATH: `${dir}:${process.env['PATH']}`,
    NO_PROXY: '*',
    no_proxy: '*',
  })
  const lan = scope.use(new Lan('backup', [[`${net}.1`], [`${net}.2`]]))
  const [first, second] = lan.hosts as [LanHost, LanHost]
  const flags = ['--bip=198.18.96.1/24']
  engine = new LanEngine({ name: 'n2', host: second, dir: join(dir, 'n2'), flags, kind: 'current' })
  scope.defer(() => engine.stop())
  await engine.start()
  s3 = scope.use(await startS3Server({ host: `${net}.1`, prefix: first.prefix }))
  const cluster = scope.use(new DaemonCluster(net))
  manager = await cluster.startNode('manager', { prefix: first.prefix })
  const docker = { runtime: 'docker', dockerSocket: engine.socket } as const
  worker = await cluster.startNode('worker', { prefix: second.prefix, ...docker })
  await ctl('node', 'update', '--availability', 'drain', 'n1')
})

after(async () => {
  rmSync(stallFile, { force: true })
  await scope.disposeAsync()
})

async function ctl(...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await manager.meshctl(...args)
  assert.equal(code, 0, `${args.join(' ')}: ${stdout}${stderr}`)
  return stdout.trim()
}

async function failureOf(...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await manager.meshctl(...args)
  assert.notEqual(code, 0, stdout)
  return stdout + stderr
}

const label = (text: string): Promise<string> => ctl('service', 'update', '--label-add', text, 'db')
const tasks = (): Promise<string> =>
  ctl('service', 'ps', '--format', '{{.ID}} {{.DesiredState}}', 'db')
const backups = async (): Promise<string[]> =>
  (await ctl('backup', 'ls', '--format', '{{.Content}} {{.Status}}', 'db')).split('\n')
const isPaused = async (): Promise<boolean> =>
  (await engine.docker('ps', '-q', '-f', 'status=paused')) !== ''

/** Changes the volume until disposal. Data at rest needs no pause. */
const keepWriting = (): Disposable =>
  setInterval(() => writeFileSync(join(volumes, 'data/_data/busy'), String(Date.now())), 100)

/** Runs restic alone on the volume's repository. */
async function restic(...args: string[]): Promise<string> {
  const name = readdirSync(s3.dir).find((it) => it.startsWith('volume-data-')) ?? assert.fail()
  const env = {
    ...Object.fromEntries(
      s3.secret
        .trim()
        .split('\n')
        .map((line) => line.split('=')),
    ),
    PATH: process.env['PATH'],
    RESTIC_PASSWORD: repositoryPassword(password, name),
  } as NodeJS.ProcessEnv
  const flags = ['--no-cache', '--no-lock', '-r', `${s3.address}/${name}`]
  const [program = '', ...words] = [...engine.host.prefix, 'restic', ...flags, ...args]
  const { stdout, stderr } = await runProgram(program, words, { env })
  return stdout + stderr
}

const readBackup = (path: string): Promise<string> => restic('dump', 'latest', path)

test('a new target says what it pauses and omits, and backs up without a request', async () => {
  const script =
    'httpd -h /data; echo first >>/data/file; trap "echo stopped >>/data/file; exit" TERM; sleep 1d & wait'
  await ctl(
    ...['service', 'create', '--name=db', '--no-resolve-image', '--mount=src=data,dst=/data'],
    ...['--mount=type=bind,src=/tmp,dst=/host', '--label=mesh.backup.verify=grep first /data/file'],
    ...[
      '--label=mesh.volume.shared=/host',
      '--health-cmd=test ! -e /data/broken',
      '--health-interval=2s',
      '--health-retries=1',
      '--publish=8080:80',
    ],
    ...['busybox', 'sh', '-c', script],
  )
  writeFileSync(join(dir, 'keys'), s3.secret)
  await ctl('secret', 'create', 'keys', join(dir, 'keys'))
  assert.match(await failureOf('backup', 'target', 'add', 'offsite', s3.address), /cannot use/)
  const output = await ctl('backup', 'target', 'add', 'offsite', s3.address, '--secret=keys')
  password = /^Password: (\S+)$/m.exec(output)?.[1] ?? assert.fail(output)
  assert.match(
    output,
    /Paused .*\n {2}db\n[^]*Not backed up:\n {2}db +\/tmp +it is on shared storage/,
  )
  await ctl('service', 'update', '--label-add=mesh.backup.exclude=/host', 'db')
  assert.match(await failureOf('secret', 'rm', 'keys'), /in use by backup target offsite/)
  const before = await tasks()
  const status = () => ctl('backup', 'ls', '--format', '{{.Status}}{{.Error}}')
  await waitFor('the first backups end', async () => !(await status()).includes('pending'), 180_000)
  assert.equal(await status(), 'ok\nok')
  await ctl('backup', 'verify', 'db')
  assert.deepEqual(
    [await backups(), await readBackup('/_data/file')],
    [['files verified'], 'first\n'],
  )
  assert.equal(await tasks(), before)
})

test('a paused task fails no request, and is thawed in time, also without its daemon', async () => {
  const before = await tasks()
  using _ = keepWriting()
  writeFileSync(stallFile, '')
  const run = failureOf('backup', 'run', 'db')
  const [program, ...args] = [
    ...engine.host.prefix,
    'busybox',
    'wget',
    '-qO-',
    `${net}.2:8080/file`,
  ]
  for (
    let isRunning = true;
    isRunning;
    isRunning = await Promise.race([run.then(() => false), sleep(200).then(() => true)])
  ) {
    const { stdout, stderr } = await runProgram(program, args, {
      env: { PATH: process.env['PATH'] },
    })
    assert.equal(stdout, 'first\n', stderr)
  }
  assert.match(await run, /the tasks of data were thawed"\ntry: set mesh.backup.dump/)
  assert.match(
    await failureOf('doctor'),
    /error: the backup of volume data on target offsite failed/,
  )
  await ctl('backup', 'run', '--detach', 'db')
  await waitFor('the task is paused', isPaused)
  await worker.killDaemon()
  await waitFor('the task is thawed', async () => !(await isPaused()))
  rmSync(stallFile)
  worker.start()
  await waitUntilUp(worker)
  await ctl('backup', 'run', 'db')
  assert.equal(await tasks(), before)
})

test('a backup that would fill the disk does not start', async () => {
  const before = await backups()
  const large = join(volumes, 'data/_data/large')
  writeFileSync(large, Buffer.alloc(50 << 20, 1))
  assert.match(
    await failureOf('backup', 'run', 'db'),
    /not enough disk space: the copy needs 53 MB/,
  )
  rmSync(large)
  assert.deepEqual(
    [await backups(), existsSync(join(volumes, 'data/backup-copy'))],
    [before, false],
  )
})

test('the method stop copies after a clean stop, and starts the service again', async () => {
  await label('mesh.backup.method=stop')
  await ctl('backup', 'run', 'db')
  assert.equal(await readBackup('/_data/file'), 'first\nstopped\n')
  await waitFor(
    'a task runs',
    async () => (await ctl('service', 'ls', '--format={{.Replicas}}')) === '1/1',
  )
})

test('a dump is stored and verified, and retention keeps the verified one', async () => {
  // With a second mount, the dump would be stored beside the files.
  await ctl(
    'service',
    'update',
    '--mount-rm=/host',
    '--label-rm=mesh.backup.exclude',
    '--label-rm=mesh.volume.shared',
    'db',
  )
  await label('mesh.backup.keep=last=1')
  await label('mesh.backup.dump=echo dumped')
  await label('mesh.backup.verify=grep dumped && test -s /data/dump')
  await ctl('backup', 'run', 'db')
  await ctl('backup', 'verify', 'db')
  await label('mesh.backup.dump=echo half; echo no disk >&2; exit 3')
  assert.match(await failureOf('backup', 'run', 'db'), /mesh.backup.dump exited with 3: no disk/)
  await label('mesh.backup.dump=echo "no room (try: apt-get install restic)" >&2; exit 3')
  const imitated = await failureOf('backup', 'run', 'db')
  assert.match(imitated, /why: "mesh.backup.dump exited with 3: no room .*restic\)"/)
  assert.doesNotMatch(imitated, /try:/)
  assert.equal(await readBackup('/dump'), 'dumped\n')
  await label('mesh.backup.dump=echo other')
  for (const _ of [1, 2]) await ctl('backup', 'run', 'db')
  assert.match(await failureOf('backup', 'verify', 'db'), /mesh.backup.verify exited with 1/)
  await label('mesh.backup.verify=(exit 3) | cat')
  assert.match(await failureOf('backup', 'verify', 'db'), /mesh.backup.verify exited with 3/)
  assert.deepEqual(
    (await backups()).filter((it) => it.startsWith('dump')),
    ['dump unrestorable', 'dump verified'],
  )
})

test('a failure in a pipe fails a dump, and a shrunken one is no good one until it is accepted', async () => {
  await ctl('service', 'update', '--label-rm=mesh.backup.verify', 'db')
  await label('mesh.backup.dump=head -c 2000000 /dev/zero')
  await ctl('backup', 'run', 'db')
  await label('mesh.backup.dump=cat /missing | gzip')
  assert.match(await failureOf('backup', 'run', 'db'), /exited with 1: cat/)
  await label('mesh.backup.dump=echo other')
  for (const action of ['run', 'run', 'verify']) {
    assert.match(await failureOf('backup', action, 'db'), /has only 6B[^]*--accept backup:size/)
  }
  const { stdout, stderr } = await manager.meshctl('backup', 'dump', 'data')
  assert.equal(stdout.length, 2_000_000)
  assert.match(stderr, /The dump of data is .* old[^]*is newer, but has only 6B/)
  assert.match(await ctl('backup', 'verify', 'db', '--accept', 'backup:size'), /^verified/m)
  assert.equal(await ctl('backup', 'dump', 'data'), 'other')
})

test('snapshots that no run has reported displace no backup, and are not restored', async () => {
  await label('mesh.backup.keep=last=2')
  await ctl('backup', 'run', 'db')
  const ids = async () => (await ctl('backup', 'ls', '--format={{.ID}}', 'db')).split('\n')
  const [earlier = ''] = await ids()
  const [{ tags }] = JSON.parse(await restic('snapshots', '--json', earlier)) as [
    { tags: string[] },
  ]
  const forge = () => restic('backup', ...tags.map((tag) => `--tag=${tag}`), join(dir, 'keys'))
  await forge()
  await ctl('backup', 'run', 'db')
  assert.equal((await ids())[1], earlier)
  assert.equal(await restic('dump', earlier, '/dump'), 'other\n')
  await forge()
  const refusal = await failureOf('volume', 'restore', 'data', '--as=copy')
  assert.match(refusal, new RegExp(`${(await ids())[0]} on offsite[^]*has not recorded`))
})

test('a task whose checks fail after a pause is still replaced', async () => {
  await ctl(
    'service',
    'update',
    '--label-rm=mesh.backup.dump',
    '--label-rm=mesh.backup.method',
    'db',
  )
  const before = await tasks()
  using _ = keepWriting()
  writeFileSync(stallFile, '')
  await ctl('backup', 'run', '--detach', 'db')
  await waitFor('the task is paused', isPaused)
  writeFileSync(join(volumes, 'data/_data/broken'), '')
  rmSync(stallFile)
  await waitFor('the task is replaced', async () => (await tasks()) !== before)
})

test('a backup fails while the task has other files than the folder of its volume', async () => {
  rmSync(join(volumes, 'data/_data/broken'))
  await ctl('service', 'update', '--force', 'db')
  const move = (script: string) =>
    execFileSync('sh', ['-ec', script], { cwd: join(volumes, 'data') })
  move('mv _data earlier; cp -a earlier _data')
  assert.match(await failureOf('backup', 'run', 'db'), /has files in \/data that are not in/)
  move('rm -r _data; mv earlier _data')
  await ctl('backup', 'run', 'db')
})

test('a sleeping service wakes for a dump, but not again without traffic', async () => {
  await label('mesh.backup.dump=cat /data/file')
  await label('mesh.sleep=10s')
  for (const content of ['dump', 'files']) {
    await waitFor(
      'the service sleeps',
      async () => (await engine.docker('ps', '-q')) === '',
      60_000,
    )
    await ctl('backup', 'run', 'db')
    assert.equal((await backups())[0], `${content} good`)
  }
  assert.equal(await engine.docker('ps', '-q'), '')
})

test('no password or credential is in a log or in a file of the worker', () => {
  const name = readdirSync(s3.dir).find((it) => it.startsWith('volume-')) ?? assert.fail()
  const secrets = [password, repositoryPassword(password, name), 'test-secret']
  for (const secret of secrets) assert.ok(!(manager.log() + worker.log()).includes(secret))
  const patterns = secrets.flatMap((secret) => ['-e', secret])
  assert.throws(() => execFileSync('grep', ['-rq', ...patterns, worker.options.dir]), { status: 1 })
})
