import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { parseConfig } from '#meshd/config/config.ts'
import { loadSettings, saveSettings, settingWarnings } from '#meshd/config/saved-settings.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const defaults = {
  hostname: 'host',
  addresses: ['10.0.0.2'],
  wasLocked: false,
  hasAdoptedIngress: false,
}

/** Loads, parses and saves settings on `disk` as a start of the daemon does. */
async function start(
  disk: MemoryDisk,
  flags: Record<string, unknown>,
  machine: Partial<typeof defaults> = {},
) {
  const { hostname, addresses, ...state } = { ...defaults, ...machine }
  const saved = await loadSettings(disk)
  const config = parseConfig({ flags, env: {}, prefersTextLog: false, saved: saved?.flags ?? {} })
  const address = config.advertiseAddr ?? addresses[0] ?? ''
  const startup = {
    config,
    saved,
    name: config.name ?? hostname,
    runtime: config.runtime ?? 'docker',
    address,
    isLocalAddress: addresses.includes(address),
  }
  await saveSettings(disk, startup, silentLog)
  const hasPublishAddr = [...addresses, '0.0.0.0'].includes(config.publishAddr)
  return {
    config,
    warnings: settingWarnings(startup, { ...state, isResumed: saved !== null, hasPublishAddr }),
  }
}

const savedFlags = {
  name: 'db1',
  label: ['zone=a'],
  socket: '/tmp/m.sock',
  listenAddr: '10.0.0.2',
  port: '2400',
  gossipPort: '2401',
  dataPathPort: '2402',
  metricsAddr: '127.0.0.1:9323',
  runtime: 'process',
  maxRaftBytes: '20000000',
  ingressWorkers: '3',
}

test('a restart without flags inherits the saved settings and gives no warning', async () => {
  const disk = new MemoryDisk()
  const first = await start(disk, savedFlags)
  await start(disk, {})
  const third = await start(disk, {})
  const raw = { explicit: null, inherited: null, given: null }
  assert.deepEqual({ ...third.config, ...raw }, { ...first.config, ...raw })
  assert.deepEqual([first.warnings, third.warnings], [[], []])
})

test('an empty flag returns a saved setting to its default, also for later starts', async () => {
  const disk = new MemoryDisk()
  await start(disk, { metricsAddr: '127.0.0.1:9323', ingressWorkers: '3', label: ['a=b'] })
  const { warnings } = await start(disk, { metricsAddr: 'none', ingressWorkers: '', label: [''] })
  assert.ok(warnings.includes('--ingress-workers changes from 3 to its default'))
  const { config } = await start(disk, {})
  assert.deepEqual([config.metricsAddr, config.ingressWorkers, config.labels], [null, null, {}])
  for (const flags of [{ join: '' }, { dataDir: '' }]) await assert.rejects(start(disk, flags))
})

test('images can be kept without a limit', async () => {
  const { config } = await start(new MemoryDisk(), { imageKeep: 'unlimited' })
  assert.equal(config.imageKeep, Infinity)
})

test('does not save one-time flags such as the join token', async () => {
  const disk = new MemoryDisk()
  await start(disk, { join: 'SECRET@10.0.0.1', availability: 'drain', logLevel: 'debug' })
  await start(disk, { forceNewCluster: true, autolock: true })
  assert.deepEqual((await loadSettings(disk))?.flags, { runtime: 'docker' })
})

test('the engine `node` becomes epoll if it is saved, and is refused if it is given', async () => {
  const disk = new MemoryDisk()
  await start(disk, { ingressEngine: 'epoll' })
  const text = new TextDecoder().decode((await disk.read('settings.json')) ?? undefined)
  await disk.replace('settings.json', new TextEncoder().encode(text.replace('"epoll"', '"node"')))

  const { config, warnings } = await start(disk, {})
  assert.deepEqual([config.ingressEngine, warnings], ['epoll', []])
  await assert.rejects(start(disk, { ingressEngine: 'node' }), /must be epoll in place of node/)
})

test('a flag replaces the saved one, with a warning', async () => {
  const disk = new MemoryDisk()
  await start(disk, savedFlags)
  const { warnings } = await start(disk, { port: '2500', label: ['disk=ssd'] })
  assert.deepEqual(warnings, [
    '--label changes from zone=a to disk=ssd',
    '--port changes from 2400 to 2500',
  ])
  const { config } = await start(disk, {})
  assert.deepEqual([config.controlPort, config.labels], [2500, { disk: 'ssd' }])
})

test('--reset-settings goes back to the defaults', async () => {
  const disk = new MemoryDisk()
  await start(disk, { metricsAddr: '127.0.0.1:9323', name: 'db1' })
  const { warnings } = await start(disk, { resetSettings: true, name: 'db1' })
  assert.deepEqual(warnings, ['--metrics-addr changes from 127.0.0.1:9323 to its default'])
  const { config } = await start(disk, {})
  assert.deepEqual([config.metricsAddr, config.name], [null, 'db1'])
})

test('keeps an advertise address behind NAT fixed, and only prefers a local one', async () => {
  const nat = new MemoryDisk()
  const direct = new MemoryDisk()
  await start(nat, { advertiseAddr: '203.0.113.5' })
  const again = await start(nat, {})
  assert.deepEqual([again.config.advertiseAddr, again.warnings], ['203.0.113.5', []])

  const renumbered = { addresses: ['10.0.0.9'] }
  await start(direct, { advertiseAddr: '10.0.0.2' })
  const stale = await start(direct, { advertiseAddr: '10.0.0.2' }, renumbered)
  assert.match(stale.warnings.join(), /does not have the advertised address 10.0.0.2/)
  assert.equal((await start(direct, {}, renumbered)).config.advertiseAddr, null)
  assert.equal((await loadSettings(direct))?.preferredAddress, '10.0.0.2')
})

const restarts: readonly [Record<string, unknown>, Partial<typeof defaults>, RegExp][] = [
  [{ join: 'T@10.0.0.1' }, {}, /^--join is ignored/],
  [{ autolock: true }, {}, /^--autolock is ignored.* swarm update --autolock=true$/],
  [{ autolock: true }, { wasLocked: true }, /^$/],
  [{ availability: 'active' }, {}, /^--availability is ignored.* --availability active host$/],
  [{ runtime: 'process' }, {}, /^--runtime changes .* no longer managed$/],
  [{ runtime: 'process', dockerSocket: '/s' }, {}, /^--docker-socket is ignored/],
  [{ logLevel: 'debug' }, { hasAdoptedIngress: true }, /ingress process keeps its --log-level/],
  [{}, { hostname: 'renamed' }, /from host to renamed/],
]
for (const [flags, machine, warning] of restarts) {
  test(`warnings of a restart with ${JSON.stringify({ ...flags, ...machine })}`, async () => {
    const disk = new MemoryDisk()
    await start(disk, {})
    assert.match((await start(disk, flags, machine)).warnings.join('\n'), warning)
  })
}

test('warns about a --publish-addr that the machine does not have', async () => {
  const missing = await start(new MemoryDisk(), { publishAddr: '10.9.9.9' })
  assert.match(missing.warnings.join(), /does not have the address 10.9.9.9 of --publish-addr/)
  assert.deepEqual((await start(new MemoryDisk(), { publishAddr: '10.0.0.2' })).warnings, [])
})

test('damaged settings stop the start', async () => {
  const disk = new MemoryDisk()
  await disk.replace('settings.json', Buffer.from('{"flags":'))
  await assert.rejects(loadSettings(disk), /storage\/corrupt/)
})
