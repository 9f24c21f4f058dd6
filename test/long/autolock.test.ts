import assert from 'node:assert/strict'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Cluster, waitUntil, waitUntilUp, runProgram, type Daemon } from '../support/daemon.ts'
import { get } from '../support/http.ts'
import { ok, runningTasks } from '../support/meshctl.ts'

const meshctlPath = join(import.meta.dirname, '../../bin/meshctl')

const isLocked = async (daemon: Daemon): Promise<boolean> => {
  const { code, stdout } = await daemon.meshctl('info', '--format', '{{.Swarm.LocalNodeState}}')
  return code === 0 && stdout.trim() === 'locked'
}

/** The key comes from standard input, never from the arguments. */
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

const dataOf = (daemon: Daemon): string => join(daemon.options.dir, 'data')

function filesUnder(directory: string): string[] {
  const entries = readdirSync(directory, { withFileTypes: true, recursive: true })
  return entries.flatMap((entry) => (entry.isFile() ? [join(entry.parentPath, entry.name)] : []))
}

function assertNoKeysInClear(daemon: Daemon): void {
  for (const path of filesUnder(dataOf(daemon))) {
    const bytes = readFileSync(path)
    for (const word of ['PRIVATE KEY', 'libp2pPrivateKey', 'gossipKeys', 'SWMKEY', 'CaKeyPem']) {
      assert.equal(bytes.includes(word), false, `${word} in ${path}`)
    }
    if (path.endsWith('storage.key')) assert.equal(bytes.subarray(0, 8).toString(), 'MESHLCK1')
    if (path.endsWith('lock.json')) assert.match(bytes.toString(), /"isSealed":true/)
  }
}

/** Writes down what comes out of every TLS connection of a process, in the clear. */
const tap = `
  import { TLSSocket } from 'node:tls'
  import { appendFileSync } from 'node:fs'
  const { push } = TLSSocket.prototype
  TLSSocket.prototype.push = function (chunk, ...rest) {
    if (chunk) appendFileSync(process.env.HEARD, chunk)
    return push.call(this, chunk, ...rest)
  }`
const listening = (file: string): string[] => [
  'env',
  `HEARD=${file}`,
  `NODE_OPTIONS=--import=data:text/javascript,${encodeURIComponent(tap)}`,
]

/** Files of others' eyes, core files and lists of processes hold no key, whatever is locked. */
function assertKeysAreOurs(daemon: Daemon): void {
  for (const path of filesUnder(dataOf(daemon))) {
    const isSecret = /PRIVATE KEY|gossipKeys/.test(readFileSync(path, 'latin1'))
    if (!isSecret && !path.endsWith('.key') && !path.endsWith('lock.json')) continue
    assert.equal(statSync(path).mode & 0o777, 0o600, path)
  }
  for (const name of ['meshd.pid', 'ingress.pid']) {
    const pid = readFileSync(join(dataOf(daemon), name), 'utf8').trim()
    assert.match(readFileSync(`/proc/${pid}/limits`, 'utf8'), /Max core file size +0 /)
    assert.doesNotMatch(readFileSync(`/proc/${pid}/cmdline`, 'utf8'), /PRIVATE|SWMKEY|SWMTKN-1/)
  }
}

const lockOf = (daemon: Daemon): string => {
  try {
    return readFileSync(join(dataOf(daemon), 'lock.json'), 'utf8')
  } catch {
    return ''
  }
}

const hasLocked = (daemon: Daemon): boolean => lockOf(daemon).includes('"isSealed":true')

test('managers that were killed wait for the key, and go on when each has been given it', async () => {
  await using cluster = new Cluster()
  const n1 = cluster.add()
  n1.start(undefined, ['--autolock'])
  await waitUntilUp(n1)
  const [n2, n3] = await cluster.startNodes('manager', 'manager')
  const managers = [n1, n2, n3]
  const heard = join(cluster.dir, 'heard')
  const worker = await cluster.startNode('worker', { prefix: listening(heard) })
  const first = await ok(n2, 'swarm', 'unlock-key', '-q')
  assert.match(first, /^SWMKEY-1-[A-Za-z0-9+/]{43}$/)
  assert.match(n1.log(), /meshctl swarm unlock-key/)
  await waitUntil('all three are locked', 15_000, () => managers.every(hasLocked))
  assert.equal(lockOf(worker), '', 'a worker is not')
  await ok(
    n1,
    'service',
    'create',
    '--name',
    'web',
    '--replicas',
    '3',
    '-p',
    '8080:80',
    'meshd/whoami',
  )
  const secret = 'planted-for-managers-only'
  const elsewhere = ['--constraint', 'node.role==manager', '--env', `SECRET=${secret}`]
  await ok(n1, ...['service', 'create', '--name', 'private', ...elsewhere, 'meshd/whoami'])
  for (const manager of managers) assertNoKeysInClear(manager)
  for (const daemon of cluster.daemons) assertKeysAreOurs(daemon)

  await Promise.all(managers.map((manager) => manager.killNode()))
  for (const manager of managers) manager.start()
  for (const manager of managers) {
    await waitUntil('it says that it is locked', 20_000, () => isLocked(manager))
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
    const { code, stderr } = await unlock(manager, first)
    assert.equal(code, 0, stderr)
  }
  for (const manager of [n1, n2]) await waitUntilUp(manager)
  await waitUntil('the service is back with two of three', 40_000, async () => {
    return (
      (await runningTasks(n1, 'web')) === 3 &&
      (await get(`http://${n1.address}:8080/`)).status === 200
    )
  })

  // The third one is down while the key changes: it starts with the key that it knows.
  const second = await ok(n1, 'swarm', 'unlock-key', '--rotate', '-q')
  assert.notEqual(second, first)
  assert.notEqual((await unlock(n3, second)).code, 0)
  const before = lockOf(n3)
  assert.equal((await unlock(n3, first)).code, 0)
  await waitUntilUp(n3)
  await waitUntil('and then has the new one', 20_000, () => lockOf(n3) !== before)
  await n3.killNode()
  n3.start()
  await waitUntil('it is locked again', 20_000, () => isLocked(n3))
  assert.notEqual((await unlock(n3, first)).code, 0)
  assert.equal((await unlock(n3, second)).code, 0)
  await waitUntilUp(n3)
  const again = await unlock(n3, second)
  assert.equal(again.code, 4)
  assert.match(again.stderr, /not locked/)

  await ok(n1, 'swarm', 'ca', '--rotate', '-q')
  await waitUntil('the worker has heard of all that', 20_000, () => {
    return readFileSync(heard, 'latin1').includes('private')
  })
  const words = readFileSync(heard, 'latin1')
  assert.ok(words.includes('CERTIFICATE') && words.includes('CaRotation'), 'it hears the catalog')
  const tokens: string[] = []
  for (const role of ['manager', 'worker']) {
    tokens.push((await ok(n1, 'swarm', 'join-token', '-q', role)).slice(-25))
  }
  const kept = ['PRIVATE KEY', 'CaKeyPem', 'JoinSecrets', 'UnlockKey', 'SWMKEY', secret]
  for (const word of [...kept, first.slice(9), second.slice(9), ...tokens]) {
    assert.equal(words.includes(word), false, `a worker was told ${word}`)
  }

  await ok(n2, 'swarm', 'update', '--autolock=false')
  await waitUntil('no manager is locked', 20_000, () => !managers.some(hasLocked))
  await n2.killNode()
  n2.start()
  await waitUntilUp(n2)
  const none = await n2.meshctl('swarm', 'unlock-key')
  assert.match(none.stderr, /no unlock key/)
  for (const { log } of managers.map((manager) => ({ log: manager.log() }))) {
    assert.doesNotMatch(log, /SWMKEY|SWMTKN/, 'no secret is ever in a log')
  }
})
