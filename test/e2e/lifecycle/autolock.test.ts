import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, waitUntilUp, runProgram, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { readLiveFiles } from '#test/support/live-files.ts'
import { ok, runningTasks } from '#test/support/meshctl.ts'

const meshctlPath = join(import.meta.dirname, '../../../bin/meshctl')

const isLocked = async (daemon: Daemon): Promise<boolean> => {
  const { code, stdout } = await daemon.meshctl('info', '--format', '{{.Swarm.LocalNodeState}}')
  return code === 0 && stdout.trim() === 'locked'
}

/**
 * Runs `meshctl swarm unlock`, which reads the key from standard input and never from arguments.
 */
const unlock = (daemon: Daemon, key: string) =>
  runProgram(
    'sh',
    [
      '-c',
      'printf "%s\\n" "$KEY" | "$0" -H "unix://$1" swarm unlock',
      meshctlPath,
      daemon.socketPath,
    ],
    {
      env: { KEY: key },
    },
  )

const dataDirOf = (daemon: Daemon): string => join(daemon.options.dir, 'data')

function assertNoKeysInClear(daemon: Daemon): void {
  for (const { path, bytes } of readLiveFiles(dataDirOf(daemon))) {
    for (const needle of ['PRIVATE KEY', 'libp2pPrivateKey', 'gossipKeys', 'SWMKEY', 'CaKeyPem']) {
      assert.equal(bytes.includes(needle), false, `${needle} in ${path}`)
    }
    if (path.endsWith('storage.key')) assert.equal(bytes.subarray(0, 8).toString(), 'MESHLCK1')
    if (path.endsWith('lock.json')) assert.match(bytes.toString(), /"isSealed":true/)
  }
}

/** A preload script that appends the plaintext of every incoming TLS stream to a file. */
const tlsTap = `
  import { TLSSocket } from 'node:tls'
  import { appendFileSync } from 'node:fs'
  const { push } = TLSSocket.prototype
  TLSSocket.prototype.push = function (chunk, ...rest) {
    if (chunk) appendFileSync(process.env.CAPTURE_FILE, chunk)
    return push.call(this, chunk, ...rest)
  }`
/** Returns a command prefix that runs a daemon with `tlsTap`. */
const tlsTapPrefix = (file: string): string[] => [
  'env',
  `CAPTURE_FILE=${file}`,
  `NODE_OPTIONS=--import=data:text/javascript,${encodeURIComponent(tlsTap)}`,
]

/** Asserts that no key is exposed by file modes, core dumps or command lines, locked or not. */
function assertKeysArePrivate(daemon: Daemon): void {
  for (const { path, bytes, permissions } of readLiveFiles(dataDirOf(daemon))) {
    const isSecret = /PRIVATE KEY|gossipKeys/.test(bytes.toString('latin1'))
    if (!isSecret && !path.endsWith('.key') && !path.endsWith('lock.json')) continue
    assert.equal(permissions, 0o600, path)
  }
  for (const name of ['meshd.pid', 'ingress.pid']) {
    const pid = readFileSync(join(dataDirOf(daemon), name), 'utf8').trim()
    assert.match(readFileSync(`/proc/${pid}/limits`, 'utf8'), /Max core file size +0 /)
    assert.doesNotMatch(readFileSync(`/proc/${pid}/cmdline`, 'utf8'), /PRIVATE|SWMKEY|SWMTKN-1/)
  }
}

const readLockFile = (daemon: Daemon): string => {
  try {
    return readFileSync(join(dataDirOf(daemon), 'lock.json'), 'utf8')
  } catch {
    return ''
  }
}

const hasLockedKeys = (daemon: Daemon): boolean => readLockFile(daemon).includes('"isSealed":true')

test('restarted managers wait for the unlock key and resume once each has received it', async () => {
  await using cluster = new DaemonCluster()
  const n1 = cluster.add()
  n1.start(undefined, ['--autolock'])
  await waitUntilUp(n1)
  const [n2, n3] = await cluster.startNodes('manager', 'manager')
  const managers = [n1, n2, n3]
  const capturePath = join(cluster.dir, 'tls-capture')
  const worker = await cluster.startNode('worker', { prefix: tlsTapPrefix(capturePath) })
  const firstKey = await ok(n2, 'swarm', 'unlock-key', '-q')
  assert.match(firstKey, /^SWMKEY-1-[A-Za-z0-9+/]{43}$/)
  assert.match(n1.log(), /meshctl swarm unlock-key/)
  await waitFor('all three are locked', () => managers.every(hasLockedKeys))
  assert.equal(readLockFile(worker), '', 'a worker has no lock file')
  await ok(
    n1,
    'service',
    'create',
    '--update-monitor=1s',
    '--name',
    'web',
    '--replicas',
    '3',
    '-p',
    '8080:80',
    'meshd/whoami',
  )
  const secret = 'planted-for-managers-only'
  const managersOnly = ['--constraint', 'node.role==manager', '--env', `SECRET=${secret}`]
  await ok(
    n1,
    ...[
      'service',
      'create',
      '--update-monitor=1s',
      '--name',
      'private',
      ...managersOnly,
      'meshd/whoami',
    ],
  )
  for (const manager of managers) assertNoKeysInClear(manager)
  for (const daemon of cluster.daemons) assertKeysArePrivate(daemon)

  await Promise.all(managers.map((manager) => manager.killNode()))
  for (const manager of managers) manager.start()
  for (const manager of managers) {
    await waitFor('the manager reports that it is locked', () => isLocked(manager))
    assert.match(manager.log(), /swarm unlock/)
  }
  const refused = await n1.meshctl('node', 'ls')
  assert.notEqual(refused.code, 0)
  assert.match(refused.stderr, /needs to be unlocked/)
  const wrong = await unlock(n1, `SWMKEY-1-${'A'.repeat(43)}`)
  assert.notEqual(wrong.code, 0)
  assert.match(wrong.stderr, /invalid key/)
  assert.equal(await isLocked(n1), true)

  for (const manager of [n1, n2]) {
    const { code, stderr } = await unlock(manager, firstKey)
    assert.equal(code, 0, stderr)
  }
  for (const manager of [n1, n2]) await waitUntilUp(manager)
  await waitFor(
    'the service is back with two of three managers',
    async () => {
      return (
        (await runningTasks(n1, 'web')) === 3 &&
        (await get(`http://${n1.address}:8080/`)).status === 200
      )
    },
    40_000,
  )

  // The third manager is locked while the key rotates, so it still needs the old key.
  const secondKey = await ok(n1, 'swarm', 'unlock-key', '--rotate', '-q')
  assert.notEqual(secondKey, firstKey)
  assert.notEqual((await unlock(n3, secondKey)).code, 0)
  const before = readLockFile(n3)
  assert.equal((await unlock(n3, firstKey)).code, 0)
  await waitUntilUp(n3)
  await waitFor('n3 has stored the new key', () => readLockFile(n3) !== before)
  await n3.killNode()
  n3.start()
  await waitFor('n3 is locked again', () => isLocked(n3))
  assert.notEqual((await unlock(n3, firstKey)).code, 0)
  assert.equal((await unlock(n3, secondKey)).code, 0)
  await waitUntilUp(n3)
  const again = await unlock(n3, secondKey)
  assert.equal(again.code, 4)
  assert.match(again.stderr, /not locked/)

  await ok(n1, 'swarm', 'ca', '--rotate', '-q')
  await waitFor('the worker has received the catalog changes', () => {
    return readFileSync(capturePath, 'latin1').includes('private')
  })
  const captured = readFileSync(capturePath, 'latin1')
  assert.ok(
    captured.includes('CERTIFICATE') && captured.includes('CaRotation'),
    'the capture has the catalog',
  )
  const tokens: string[] = []
  for (const role of ['manager', 'worker']) {
    tokens.push((await ok(n1, 'swarm', 'join-token', '-q', role)).slice(-25))
  }
  const managerSecrets = ['PRIVATE KEY', 'CaKeyPem', 'JoinSecrets', 'UnlockKey', 'SWMKEY', secret]
  for (const needle of [...managerSecrets, firstKey.slice(9), secondKey.slice(9), ...tokens]) {
    assert.equal(captured.includes(needle), false, `a worker received ${needle}`)
  }

  await ok(n2, 'swarm', 'update', '--autolock=false')
  await waitFor('no manager is locked', () => !managers.some(hasLockedKeys))
  await n2.killNode()
  n2.start()
  await waitUntilUp(n2)
  const none = await n2.meshctl('swarm', 'unlock-key')
  assert.match(none.stderr, /no unlock key/)
  for (const { log } of managers.map((manager) => ({ log: manager.log() }))) {
    assert.doesNotMatch(log, /SWMKEY|SWMTKN/, 'a secret is in the log')
  }
})
