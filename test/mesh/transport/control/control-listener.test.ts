import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { test } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { silentLog, type Log } from '#mesh/base/log.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { clientTlsOptions } from '#mesh/identity/tls-options.ts'
import { ControlListener } from '#mesh/transport/control/control-listener.ts'
import { joinAlpn } from '#mesh/transport/control/control-protocol.ts'
import { memberLimits } from '#mesh/transport/control/member-connections.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { assertBurstIsSpread, connected } from '#test/support/load/handshake-burst.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

const closed = (socket: Socket): Promise<void> =>
  new Promise((resolve) => {
    socket.on('error', () => {}).once('close', () => resolve())
    socket.resume()
  })

async function open(log: Log = silentLog, handshakeTimeoutMs = 60_000): Promise<ControlListener> {
  const cluster = new TestCluster()
  return ControlListener.open(
    {
      identity: await cluster.member(),
      listen: { host: '127.0.0.1', port: 0 },
      isMember: () => false,
      onJoin: () => Promise.resolve({ kind: 'refused', reason: 'no' }),
      onRenewal: () => Promise.resolve({ kind: 'removed' }),
      onApiConnection: (socket) => socket.destroy(),
      handshakeTimeoutMs,
    },
    { clock: systemClock, log },
  )
}

test('closes a connection that does not finish its handshake, whether silent or trickling', async () => {
  const listener = await open(silentLog, 500)
  try {
    const address = parseHostPort(listener.address)
    assert.ok(address !== null)
    const silent = connect(address)
    const slow = connect(address)
    // The header of a 512-byte handshake record, whose body then arrives one byte at a time.
    slow.write(Uint8Array.of(22, 3, 1, 2, 0))
    const trickle = setInterval(() => slow.write(Uint8Array.of(1)), 50)
    await Promise.all([silent, slow].map(closed))
    clearInterval(trickle)
    const other = connectTls({ ...address, ALPNProtocols: [joinAlpn], rejectUnauthorized: false })
    await once(other, 'secureConnect')
    other.destroy()
  } finally {
    await listener.close()
  }
})

test('spreads a burst of handshakes over the iterations of the loop', async () => {
  const listener = await open()
  try {
    const address = parseHostPort(listener.address)
    assert.ok(address !== null)
    await assertBurstIsSpread(() => connected(connect(address)), { ALPNProtocols: [joinAlpn] })
  } finally {
    await listener.close()
  }
})

test('unfinished handshakes from one address do not block other addresses', async () => {
  const reasons = new Set<unknown>()
  const listener = await open({ ...silentLog, warn: ({ reason }) => reasons.add(reason) })
  try {
    const address = parseHostPort(listener.address)
    assert.ok(address !== null)
    const all = Array.from({ length: 160 }, () => connect(address))
    for (const each of all) void closed(each)
    await eventually(() => assert.ok(reasons.has('too many unauthenticated connections')))
    const ALPNProtocols = [joinAlpn]
    const options = {
      ...address,
      ALPNProtocols,
      localAddress: '127.0.0.2',
      rejectUnauthorized: false,
    }
    const other = connectTls(options)
    await once(other, 'secureConnect')
    other.destroy()
    for (const each of all) each.destroy()
    await eventually(async () => {
      const again = connectTls({ ...address, ALPNProtocols, rejectUnauthorized: false })
      await once(again, 'secureConnect')
      again.destroy()
    })
  } finally {
    await listener.close()
  }
})

test('unfinished handshakes from many reconnecting addresses do not block a new client', async () => {
  const listener = await open()
  const attackers = new Set<Socket>()
  let isStopped = false
  try {
    const address = parseHostPort(listener.address)
    assert.ok(address !== null)
    const hold = (localAddress: string): void => {
      if (isStopped) return
      const socket = connect({ ...address, localAddress })
      attackers.add(socket)
      void closed(socket).then(() => setTimeout(hold, 20, localAddress))
    }
    for (let at = 0; at < 130 * 5; at++) hold(`127.0.0.${2 + (at % 5)}`)
    await eventually(() => {
      const held = [...attackers].filter(({ readyState }) => readyState === 'open')
      assert.ok(held.length >= 500)
    })
    for (let tries = 0; tries < 10; tries++) {
      const ALPNProtocols = [joinAlpn]
      const other = connectTls({ ...address, ALPNProtocols, rejectUnauthorized: false })
      await once(other, 'secureConnect')
      other.destroy()
    }
  } finally {
    isStopped = true
    for (const socket of attackers) socket.destroy()
    await listener.close()
  }
})

test('closes an API connection after removal, certificate expiry or a change of the root CA', async () => {
  const cluster = new TestCluster()
  const clock = new FakeClock()
  const offsetMs = clock.nowMs() - Date.now()
  const at = (ms: number): number => Date.now() + offsetMs + ms
  const issued = { nowMs: at(0) }
  const self = await cluster.member(issued)
  const removed = await cluster.member(issued)
  const kept = await cluster.member(issued)
  const old = await cluster.member({ nowMs: at(-90 * 24 * 3_600_000 + 60_000) })
  const removedIds = new Set<string>()
  const listener = await ControlListener.open(
    {
      identity: self,
      listen: { host: '127.0.0.1', port: 0 },
      isMember: ({ nodeId }) => !removedIds.has(nodeId),
      onJoin: () => Promise.resolve({ kind: 'refused', reason: 'no' }),
      onRenewal: () => Promise.resolve({ kind: 'removed' }),
      onApiConnection: (socket) => socket.write('hello'),
    },
    { clock, log: silentLog },
  )
  const ended: string[] = []
  const open = async (name: string, member: NodeIdentity): Promise<void> => {
    const address = parseHostPort(listener.address)
    const tlsOptions = clientTlsOptions(member, { alpn: ['http/1.1'] })
    const socket = connectTls({ ...tlsOptions, ...address, rejectUnauthorized: false })
    socket.on('error', () => {}).once('close', () => ended.push(name))
    await once(socket, 'data')
    socket.resume()
  }
  try {
    await open('removed', removed)
    await open('kept', kept)
    await open('old', old)
    await clock.run(10_000)
    assert.deepEqual(ended, [])
    removedIds.add(removed.nodeId)
    await clock.run(2000)
    await eventually(() => assert.deepEqual(ended, ['removed']))
    await clock.run(120_000)
    await eventually(() => assert.deepEqual(ended, ['removed', 'old']))
    const next = new TestCluster(1, at(0)).ca.caCertificatePem
    listener.useIdentity({ ...self, caCertificatesPem: [next] })
    await clock.run(5000)
    assert.deepEqual(ended, ['removed', 'old'], 'a request in flight has a grace period')
    await clock.run(30_000)
    await eventually(() => assert.deepEqual(ended, ['removed', 'old', 'kept']))
  } finally {
    await listener.close()
  }
})

test('a worker holds only its share of the API connections, and the log names it', async (t) => {
  const cluster = new TestCluster()
  const reasons = new Set<unknown>()
  const listener = await ControlListener.open(
    {
      identity: await cluster.member(),
      listen: { host: '127.0.0.1', port: 0 },
      isMember: () => true,
      onJoin: () => Promise.resolve({ kind: 'refused', reason: 'no' }),
      onRenewal: () => Promise.resolve({ kind: 'removed' }),
      onApiConnection: (socket) => socket.resume().write('hello'),
    },
    { clock: systemClock, log: { ...silentLog, warn: ({ reason }) => reasons.add(reason) } },
  )
  t.after(() => listener.close())
  const dial = (member: NodeIdentity): Promise<Socket | null> =>
    new Promise((resolve) => {
      const tlsOptions = clientTlsOptions(member, { alpn: ['http/1.1'] })
      const socket = connectTls({ ...tlsOptions, ...parseHostPort(listener.address) })
      socket.on('error', () => {}).once('close', () => resolve(null))
      socket.once('data', () => resolve(socket))
    })
  const greedy = await cluster.member({ role: 'worker' })
  const { perAddress } = memberLimits.worker
  const dialled = await Promise.all(Array.from({ length: perAddress + 4 }, () => dial(greedy)))
  const held = dialled.filter((socket) => socket !== null)
  assert.equal(held.length, perAddress)
  assert.deepEqual([...reasons], [`node ${greedy.nodeId} has too many connections`])
  assert.ok(await dial(await cluster.member({ role: 'worker' })))
  held[0]?.destroy()
  await eventually(async () => assert.ok(await dial(greedy)))
})

test('agrees on X25519MLKEM768, and on no classical key exchange', async (t) => {
  const listener = await open()
  t.after(() => listener.close())
  const agreesOn = async (ecdhCurve: string): Promise<boolean> => {
    const address = parseHostPort(listener.address) ?? assert.fail()
    const socket = connectTls({
      ...address,
      ecdhCurve,
      ALPNProtocols: [joinAlpn],
      rejectUnauthorized: false,
    })
    const isAgreed = await once(socket, 'secureConnect').then(
      () => true,
      () => false,
    )
    socket.destroy()
    return isAgreed
  }

  const results = await Promise.all(['X25519MLKEM768', 'X25519', 'P-256', 'P-384'].map(agreesOn))
  assert.deepEqual(results, [true, false, false, false])
})
