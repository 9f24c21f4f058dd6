import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { generateUnlockKey, parseUnlockKey } from '#mesh/identity/keys.ts'
import { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { FailingDisk } from '#test/support/fakes/failing-disk.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const protectedFiles = {
  paths: ['identity.json', 'storage.key'],
  anchor: 'identity.json',
  pendingMarker: 'unsettled',
}
const secrets = { 'identity.json': 'PRIVATE KEY of the node', 'storage.key': 'KEY of the log' }
const first = randomBytes(32)
const second = randomBytes(32)

async function diskWithSecrets(): Promise<MemoryDisk> {
  const disk = new MemoryDisk()
  for (const [path, text] of Object.entries(secrets)) await disk.replace(path, Buffer.from(text))
  return disk
}

const open = (disk: MemoryDisk): Promise<AutolockDisk> => AutolockDisk.open(disk, protectedFiles)

async function assertReadable(autolock: AutolockDisk): Promise<void> {
  for (const [path, text] of Object.entries(secrets)) {
    assert.equal(Buffer.from((await autolock.read(path)) ?? []).toString(), text)
  }
}

async function hasPlaintext(disk: MemoryDisk): Promise<boolean> {
  const files = await Promise.all(protectedFiles.paths.map((path) => disk.read(path)))
  return files.some((file) => Buffer.from(file ?? []).includes('KEY'))
}

test('locking leaves no plaintext, and a restart needs the unlock key', async () => {
  const disk = await diskWithSecrets()
  const running = await open(disk)
  assert.equal(await running.apply({ serial: 1, unlockKey: first }), 'changed')
  assert.equal(await running.apply({ serial: 1, unlockKey: first }), 'unchanged')
  assert.equal(await hasPlaintext(disk), false)
  await assertReadable(running)
  await running.replace('identity.json', Buffer.from(secrets['identity.json']))
  assert.equal(await hasPlaintext(disk), false, 'later writes are encrypted too')

  const restarted = await open(disk)
  assert.equal(restarted.isLocked, true)
  await assert.rejects(restarted.read('identity.json'), (e) => isFault(e, 'storage/locked'))
  await assert.rejects(restarted.replace('storage.key', Buffer.from('x')), (e) =>
    isFault(e, 'storage/locked'),
  )
  assert.equal(restarted.unlock(second), false)
  assert.equal(restarted.isLocked, true)
  assert.equal(restarted.unlock(first), true)
  await assertReadable(restarted)
})

test('a node that missed a key rotation unlocks with the old key, then switches to the new one', async () => {
  const disk = await diskWithSecrets()
  await (await open(disk)).apply({ serial: 1, unlockKey: first })
  const late = await open(disk)
  assert.equal(late.unlock(second), false, 'the new key does not work yet')
  assert.equal(late.unlock(first), true)
  await late.apply({ serial: 2, unlockKey: second })
  // Replaying the Raft log applies the older state again.
  assert.equal(await late.apply({ serial: 1, unlockKey: first }), 'unchanged')
  const again = await open(disk)
  assert.equal(again.unlock(first), false)
  assert.equal(again.unlock(second), true)
  await assertReadable(again)
})

test('a disabled lock needs no key, and an older state does not re-enable it', async () => {
  const disk = await diskWithSecrets()
  const autolock = await open(disk)
  await autolock.apply({ serial: 1, unlockKey: first })
  await autolock.apply({ serial: 2, unlockKey: null })
  const restarted = await open(disk)
  assert.equal(restarted.isLocked, false)
  await assertReadable(restarted)
  assert.equal(await restarted.apply({ serial: 1, unlockKey: first }), 'unchanged')
  assert.equal((await open(disk)).isLocked, false)
})

test('a demoted node disables the lock, and locks again when promoted', async () => {
  const disk = await diskWithSecrets()
  const autolock = await open(disk)
  await autolock.apply({ serial: 3, unlockKey: first })
  assert.equal(await autolock.disableLock(), 'changed')
  assert.equal((await open(disk)).isLocked, false)
  assert.equal(await autolock.apply({ serial: 3, unlockKey: first }), 'changed')
  assert.equal((await open(disk)).isLocked, true)
})

test('an interrupted lock change leaves the files readable with the old key or the new one', async () => {
  const states = [
    { serial: 1, unlockKey: first },
    { serial: 2, unlockKey: second },
    { serial: 3, unlockKey: null },
  ] as const
  let interruptions = 0
  for (const [at, state] of states.entries()) {
    for (let writes = 0; writes < 5; writes++) {
      const disk = new FailingDisk()
      for (const [path, text] of Object.entries(secrets)) {
        await disk.replace(path, Buffer.from(text))
      }
      const autolock = await open(disk)
      for (const before of states.slice(0, at)) await autolock.apply(before)
      disk.writesLeft = writes
      const isInterrupted = await autolock.apply(state).then(
        () => false,
        () => true,
      )
      if (isInterrupted) interruptions++
      disk.writesLeft = Infinity
      const restarted = await open(disk)
      const before = states[at - 1]?.unlockKey ?? null
      const keys = isInterrupted ? [before] : [state.unlockKey]
      const isOpen = keys.some((key) =>
        key === null ? !restarted.isLocked : restarted.unlock(key),
      )
      assert.equal(isOpen, true, `state ${at}, interrupted after ${writes} writes`)
      await assertReadable(restarted)
      await restarted.apply(state)
      assert.equal((await open(disk)).isLocked, state.unlockKey !== null)
      assert.equal(await hasPlaintext(disk), false)
    }
  }
  assert.equal(interruptions, 6, 'four writes to lock, one to rotate, one to disable')
})

test('an interrupted leave removes the lock at the next start', async () => {
  const disk = await diskWithSecrets()
  const autolock = await open(disk)
  await autolock.apply({ serial: 4, unlockKey: first })
  await disk.remove('identity.json')
  assert.equal((await open(disk)).isLocked, true, 'a lost anchor does not remove other files')
  assert.notEqual(await disk.read('storage.key'), null)
  await disk.replace('unsettled', new Uint8Array())
  const restarted = await open(disk)
  assert.equal(restarted.isLocked, false)
  assert.deepEqual(await disk.list(''), [])
  await disk.replace('identity.json', Buffer.from('new identity'))
  assert.equal(await restarted.apply({ serial: 1, unlockKey: second }), 'changed')
})

test('a stale pending marker does not remove the lock or the keys', async () => {
  const disk = await diskWithSecrets()
  await (await open(disk)).apply({ serial: 4, unlockKey: first })
  await disk.replace('unsettled', new Uint8Array())
  assert.equal((await open(disk)).isLocked, true)
  await disk.remove('identity.json')
  assert.equal((await open(disk)).isLocked, true)
  assert.notEqual(await disk.read('storage.key'), null)
})

test('unlock keys have Docker’s format, and other text is rejected', () => {
  const key = generateUnlockKey()
  assert.match(key, /^SWMKEY-1-[A-Za-z0-9+/]{43}$/)
  assert.equal(parseUnlockKey(` ${key}\n`)?.length, 32)
  for (const other of ['', 'SWMKEY-1-', key.slice(0, -1), `${key}A`, key.replace('1', '2')]) {
    assert.equal(parseUnlockKey(other), null, other)
  }
})
