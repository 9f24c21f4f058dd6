import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { MembershipEffect, SwimMessage } from '#mesh/membership/message.ts'
import { lanDefaults } from '#mesh/membership/options.ts'
import { duplicateAckText, relayedAckText } from '#mesh/membership/signatures.ts'
import { encodeSwimMessage } from '#mesh/wire/swim-message.ts'
import {
  aliveOf,
  idOf,
  metaOf,
  MembershipHarness,
  sentIn,
  signerOf,
  statementOf,
  suspectOf,
} from './membership-fixture.ts'

const gossip = { kind: 'gossip' } as const

test('this node and its seeds start as alive', () => {
  const a = new MembershipHarness()
  a.join('b')
  assert.deepEqual([a.state('a'), a.state('b')], ['alive', 'alive'])
  assert.equal(a.get('b')?.incarnation, 0)
})

test('acks a ping to its source address, unless the ping targets another node', () => {
  const a = new MembershipHarness()
  const [ack] = sentIn(a.receive('b', { kind: 'ping', seq: 9, target: idOf('a') }))
  assert.ok(ack?.kind === 'ack')
  assert.deepEqual([ack.to, ack.seq, ack.subject], ['b:7946', 9, idOf('a')])
  assert.deepEqual(sentIn(a.receive('b', { kind: 'ping', seq: 10, target: idOf('c') })), [])
})

test('a silent member is pinged directly, then through three relays, then becomes suspect and dead', () => {
  const a = new MembershipHarness()
  const others = ['c', 'd', 'e', 'f']
  a.join('b', ...others)
  a.advance(4000, others)
  const sent = sentIn(a.effects)
  const requests = sent.filter((message) => message.kind === 'ping-request')
  const first = requests.filter((message) => message.seq === requests[0]?.seq)
  assert.equal(new Set(first.map(({ to }) => to)).size, 3)
  assert.ok(first.every((message) => message.target === idOf('b')))
  assert.equal(a.state('b'), 'suspect')
  assert.deepEqual(
    others.map((name) => a.state(name)),
    ['alive', 'alive', 'alive', 'alive'],
  )
  a.advance(10_000, others)
  assert.equal(a.state('b'), 'dead')
})

test('confirmations shorten the suspicion timeout', () => {
  const a = new MembershipHarness()
  const others = ['c', 'd', 'e', 'f']
  a.join('b', ...others)
  a.advance(100, others)
  for (const name of ['c', 'd', 'e']) a.receive(name, gossip, [suspectOf('b', 0, name)])
  a.advance(1150, others)
  assert.equal(a.state('b'), 'suspect')
  a.advance(100, others)
  assert.equal(a.state('b'), 'dead')
})

test('pings to a suspect carry the suspicion, and a higher incarnation refutes it', () => {
  const a = new MembershipHarness()
  a.join('b', 'c')
  const suspicion = suspectOf('b', 1, 'c')
  a.receive('b', gossip)
  a.receive('c', gossip, [suspicion])
  a.effects.length = 0
  a.advance(250)
  assert.equal(a.state('b'), 'suspect')
  const pings = sentIn(a.effects).filter(({ kind, to }) => kind === 'ping' && to === 'b:7946')
  assert.ok(pings.length > 0)
  assert.ok(pings.every(({ updates }) => updates.some(({ kind }) => kind === 'suspect')))
  a.receive('b', gossip, [], 2)
  assert.equal(a.state('b'), 'alive')
  a.receive('c', gossip, [suspicion])
  assert.deepEqual(a.membership.updatesFor([idOf('b')]), [aliveOf('b', 2)])
})

test('refutes its own death at once, and lowers its local health', () => {
  const a = new MembershipHarness()
  a.join('b')
  const dead = { kind: 'dead', node: idOf('a'), incarnation: 100, by: idOf('b') } as const
  const [reply] = sentIn(a.receive('b', gossip, [dead]))
  assert.equal(reply?.to, 'b:7946')
  assert.equal(reply.sender.incarnation, 101)
  assert.deepEqual(reply.updates[0], aliveOf('a', 101))
  assert.equal(a.state('a'), 'alive')
  assert.equal(a.membership.health, 1)
})

test('a departure wins over the other updates of its incarnation, in any arrival order', () => {
  const left = statementOf('b', { kind: 'left', incarnation: 5 })
  const dead = { ...suspectOf('b', 5, 'c'), kind: 'dead', by: idOf('c') } as const
  for (const other of [aliveOf('b', 5), suspectOf('b', 5, 'c'), dead]) {
    for (const updates of [
      [left, other],
      [other, left],
    ]) {
      const a = new MembershipHarness()
      a.join('b')
      a.receive('c', gossip, updates)
      a.advance(2000, ['c'])
      assert.equal(a.state('b'), 'left')
    }
  }
})

test('a statement that its member has not signed changes nothing, and is reported', () => {
  const meta = { ...metaOf('b'), dataPathAddress: 'elsewhere:1' }
  for (const forged of [
    statementOf('b', { incarnation: 9, meta }, 'c'),
    statementOf('b', { kind: 'left', incarnation: 5 }, 'c'),
    { ...aliveOf('b', 9), meta },
    { ...aliveOf('b', 5), kind: 'left' as const },
    { ...aliveOf('b', 5), incarnation: 9 },
    statementOf('a', { incarnation: 900 }, 'c'),
  ]) {
    const a = new MembershipHarness()
    for (const name of ['b', 'c']) a.receive(name, gossip, [], 5)
    const before = a.membership.members()
    const effects = a.receive('c', gossip, [forged], 5)
    assert.deepEqual(effects, [{ kind: 'forged-update', node: forged.node }])
    assert.deepEqual(a.membership.members(), before)
  }
})

test("another node's verdict makes a member dead only if it does not answer this node either", () => {
  const dead = { kind: 'dead', node: idOf('b'), incarnation: 1, by: idOf('c') } as const
  for (const isResponding of [true, false]) {
    const a = new MembershipHarness()
    a.receive('b', gossip)
    a.receive('c', gossip, [dead])
    a.effects.length = 0
    a.advance(25, ['c'])
    assert.equal(a.state('b'), 'alive')
    assert.ok(a.effects.some((it) => it.kind === 'send-by-stream' && it.to === idOf('b')))
    if (isResponding) a.receive('b', gossip, [], 2)
    a.advance(1250, isResponding ? ['b', 'c'] : ['c'])
    const states = a.effects.flatMap((it) => (it.kind === 'member-changed' ? it.member.state : []))
    assert.deepEqual(states, isResponding ? ['alive'] : ['suspect', 'dead'])
  }
})

test('a dead member stays dead when its last statement arrives with the same verdict', () => {
  const a = new MembershipHarness()
  a.join('b')
  a.advance(5000)
  const dead = { kind: 'dead', node: idOf('b'), incarnation: 7, by: idOf('c') } as const
  a.step({ kind: 'merge', updates: [aliveOf('b', 7), dead] })
  assert.deepEqual([a.state('b'), a.get('b')?.incarnation], ['dead', 7])
})

test("a relay's ack counts only with the signature of the probed member", () => {
  for (const [signer, expected] of [
    ['b', 'alive'],
    ['c', 'suspect'],
  ] as const) {
    const a = new MembershipHarness()
    a.join('b', 'c')
    a.step({ kind: 'connection', node: idOf('b'), event: 'down' })
    a.advance(250, ['c'])
    const request = sentIn(a.effects).find(({ kind }) => kind === 'ping-request')
    assert.ok(request?.kind === 'ping-request')
    const proof = signerOf(signer).sign(relayedAckText(idOf('a'), request.seq))
    a.receive('c', { kind: 'ack', seq: request.seq, subject: idOf('b'), proof })
    a.advance(175, ['c'])
    assert.equal(a.state('b'), expected)
  }
})

test('asks a sender for the statement of its new incarnation, but not again if that is invalid', () => {
  const a = new MembershipHarness()
  a.receive('b', gossip)
  const sender = { id: idOf('b'), incarnation: 2, health: 0 }
  const repliesTo = (...updates: SwimMessage['updates']) =>
    sentIn(a.step({ kind: 'packet', from: 'new:1', message: { ...gossip, sender, updates } }))
  const [request] = repliesTo()
  assert.deepEqual([request?.to, request?.updates[0]], ['new:1', aliveOf('b', 1)])
  assert.deepEqual(repliesTo(statementOf('b', { incarnation: 2 }, 'c')), [])
  // This node responds to the same request.
  const [response] = sentIn(a.receive('b', gossip, [aliveOf('a', 99)]))
  assert.deepEqual(response?.updates[0], aliveOf('a', 100))
})

test('a refused redial and a missing ack make a member dead within a second', () => {
  const a = new MembershipHarness()
  a.join('b', 'c', 'd', 'e')
  a.advance(2000, ['b', 'c', 'd', 'e'])
  a.step({ kind: 'connection', node: idOf('b'), event: 'down' })
  a.advance(150, ['c', 'd', 'e'])
  a.step({ kind: 'connection', node: idOf('b'), event: 'refused' })
  a.advance(100, ['c', 'd', 'e'])
  assert.equal(a.state('b'), 'suspect')
  a.advance(600, ['c', 'd', 'e'])
  assert.equal(a.state('b'), 'dead')
})

test('a refused redial causes no suspicion while pings are acked', () => {
  const a = new MembershipHarness()
  const others = ['b', 'c']
  a.join(...others)
  for (let second = 0; second < 5; second++) {
    a.step({ kind: 'connection', node: idOf('b'), event: 'refused' })
    a.advance(1000, others)
  }
  const changes = a.effects.filter((effect) => effect.kind === 'member-changed')
  assert.ok(changes.every(({ member }) => member.state === 'alive'))
})

test('a relay forwards the ack, or sends a nack', () => {
  const a = new MembershipHarness()
  a.join('b', 'c')
  const request = { kind: 'ping-request', seq: 77, target: idOf('c') } as const
  const [ping] = sentIn(a.receive('b', request))
  assert.ok(ping?.kind === 'ping' && ping.to === 'c:7946')
  assert.deepEqual(ping.request, { requester: idOf('b'), seq: 77 })
  const ack = { kind: 'ack', seq: ping.seq, subject: idOf('c'), proof: 'signed' } as const
  const [forwarded] = sentIn(a.receive('c', ack))
  assert.ok(forwarded?.kind === 'ack' && forwarded.to === 'b:7946')
  assert.deepEqual([forwarded.seq, forwarded.subject, forwarded.proof], [77, idOf('c'), 'signed'])
  a.receive('b', { ...request, seq: 78 })
  a.effects.length = 0
  a.advance(200)
  const nacks = sentIn(a.effects).filter(({ kind }) => kind === 'nack')
  assert.deepEqual(
    nacks.map(({ to }) => to),
    ['b:7946'],
  )
})

test('a pause of this process causes no suspicion', () => {
  const a = new MembershipHarness()
  const others = ['b', 'c', 'd']
  a.join(...others)
  a.advance(3000, others)
  a.step({ kind: 'connection', node: idOf('b'), event: 'down' })
  a.nowMs += 30_000
  a.step({ kind: 'tick' })
  assert.equal(a.state('b'), 'alive')
})

test('event loop delay lowers the probe rate', () => {
  const [healthy, slow] = [0, 650].map((delayMs) => {
    const a = new MembershipHarness()
    a.join('b', 'c', 'd')
    a.step({ kind: 'event-loop-delay', delayMs })
    a.advance(10_000, ['b', 'c', 'd'])
    return sentIn(a.effects).filter(({ kind }) => kind === 'ping').length
  })
  assert.ok(slow !== undefined && healthy !== undefined && slow < healthy / 3)
})

test('pings dead members periodically, and revives one that has a higher incarnation', () => {
  const a = new MembershipHarness()
  a.join('b')
  a.advance(5000)
  assert.equal(a.state('b'), 'dead')
  a.effects.length = 0
  a.advance(4000)
  const pings = sentIn(a.effects).filter(({ kind, to }) => kind === 'ping' && to === 'b:7946')
  assert.ok(pings.length >= 1 && pings.length <= 4)
  assert.ok(pings.every(({ updates }) => updates.some(({ kind }) => kind === 'dead')))
  a.receive('b', gossip, [], 1)
  assert.equal(a.state('b'), 'alive')
})

test('leaving notifies every member, and the node refutes nothing afterwards', () => {
  const a = new MembershipHarness()
  a.join('b', 'c', 'd', 'e')
  const messages = sentIn(a.step({ kind: 'leave' }))
  assert.equal(messages.length, 4)
  const left = statementOf('a', { kind: 'left', incarnation: 100 })
  for (const { updates } of messages) assert.deepEqual(updates[0], left)
  a.receive('b', gossip, [{ kind: 'dead', node: idOf('a'), incarnation: 100, by: idOf('b') }])
  assert.equal(a.state('a'), 'left')
  assert.equal(a.get('a')?.incarnation, 100)
})

test('a removed member is reported as left once, and ignored until it is a seed again', () => {
  const a = new MembershipHarness()
  a.join('b', 'c')
  const [effect] = a.step({ kind: 'remove', node: idOf('b') })
  assert.ok(effect?.kind === 'member-changed' && effect.member.state === 'left')
  a.receive('c', gossip, [aliveOf('b', 50)])
  assert.deepEqual(a.receive('b', { kind: 'ping', seq: 1, target: idOf('a') }, [], 60), [])
  assert.equal(a.state('b'), 'unknown')
  a.join('b')
  assert.equal(a.state('b'), 'alive')
})

test('metadata with a higher incarnation replaces the old one', () => {
  const a = new MembershipHarness()
  a.join('b')
  a.receive('b', gossip, [], 1)
  const meta = { ...metaOf('b'), gossipAddress: 'elsewhere:1' }
  a.receive('c', gossip, [statementOf('b', { incarnation: 2, meta })])
  assert.deepEqual(a.get('b')?.meta, meta)
  a.step({ kind: 'update-meta', meta: metaOf('renamed') })
  assert.deepEqual([a.get('a')?.meta.name, a.get('a')?.incarnation], ['renamed', 101])
})

test('a full table adds a member only in place of a dead or left one', () => {
  const a = new MembershipHarness({ maxMembers: 3 })
  a.join('b', 'c', 'd')
  assert.equal(a.state('d'), 'unknown')
  a.receive('c', gossip, [statementOf('b', { kind: 'left', incarnation: 1 })])
  a.join('d')
  assert.deepEqual([a.state('b'), a.state('d')], ['unknown', 'alive'])
})

test('no message exceeds the payload limit, however many updates are queued', () => {
  const a = new MembershipHarness({ maxPayloadBytes: 700 })
  for (let at = 0; at < 200; at++) a.receive(`m${at}`, gossip, [], 1_700_000_000_000 + at)
  a.advance(1000)
  const sizes = sentIn(a.effects).map((message) => encodeSwimMessage(message).length)
  assert.ok(Math.max(...sizes) <= 700)
  assert.ok(Math.max(...sizes) > 600)
})

test('a member whose clock went back is sent the incarnation of its previous run', () => {
  const a = new MembershipHarness()
  a.join('b')
  a.receive('b', { kind: 'gossip' }, [], 500)
  const replies = sentIn(a.receive('b', { kind: 'ping', seq: 9, target: idOf('a') }, [], 20))
  assert.deepEqual(replies[0]?.updates[0], aliveOf('b', 500))
  // A node that receives such an update moves past that incarnation.
  a.receive('b', { kind: 'gossip' }, [aliveOf('a', 700)], 501)
  assert.equal(a.get('a')?.incarnation, 701)
})

test('detects a duplicate by its ack to a challenge, and ignores other acks', () => {
  const a = new MembershipHarness()
  a.join('b')
  const elsewhere = { id: idOf('a'), incarnation: 900, health: 0 }
  const meta = { ...metaOf('a'), gossipAddress: 'x:7946' }
  const update = statementOf('a', { incarnation: 900, meta })
  const challenge = sentIn(a.receive('b', { kind: 'gossip' }, [update])).find(
    ({ to }) => to === 'x:7946',
  )
  assert.ok(challenge?.kind === 'ping' && challenge.target === idOf('a'))
  const receiveFromDuplicate = (
    body: { kind: 'ack' | 'ping'; seq: number },
    proof = signerOf('a').sign(duplicateAckText('x:7946', body.seq)),
  ) => {
    const fields =
      body.kind === 'ack' ? { ...body, subject: idOf('a'), proof } : { ...body, target: idOf('a') }
    const message = { ...fields, sender: elsewhere, updates: [] } as SwimMessage
    return a.step({ kind: 'packet', from: 'x:7946', message })
  }
  // A replayed packet of an earlier run has another sequence number.
  assert.deepEqual(receiveFromDuplicate({ kind: 'ack', seq: (challenge.seq + 1) >>> 0 }), [])
  // The duplicate's own challenge is acked, so it detects the conflict too.
  const replies = sentIn(receiveFromDuplicate({ kind: 'ping', seq: 77 }))
  assert.deepEqual(
    replies.map(({ kind, to }) => [kind, to]),
    [['ack', 'x:7946']],
  )
  // Another member at that address can neither sign, nor pass on this process's own ack.
  const [reflected] = sentIn(receiveFromDuplicate({ kind: 'ping', seq: challenge.seq }))
  assert.ok(reflected?.kind === 'ack' && reflected.proof !== undefined)
  const ofOther = signerOf('b').sign(duplicateAckText('x:7946', challenge.seq))
  for (const proof of [reflected.proof, ofOther]) {
    assert.deepEqual(receiveFromDuplicate({ kind: 'ack', seq: challenge.seq }, proof), [])
  }
  const found = receiveFromDuplicate({ kind: 'ack', seq: challenge.seq })
  assert.deepEqual(found, [{ kind: 'duplicate-identity', address: 'x:7946' }])
  assert.deepEqual(
    receiveFromDuplicate({ kind: 'ack', seq: challenge.seq }),
    [],
    'the duplicate is reported once',
  )
})

test('a digest exchange brings both tables up to date', () => {
  const one = new MembershipHarness()
  const two = new MembershipHarness()
  for (const member of [one, two]) member.join('b', 'c', 'd')
  one.receive('b', { kind: 'gossip' }, [], 5)
  two.receive('b', { kind: 'gossip' }, [], 5)
  assert.equal(one.membership.fingerprint, two.membership.fingerprint)
  one.receive('c', { kind: 'gossip' }, [], 7)
  two.receive('d', { kind: 'gossip' }, [suspectOf('b', 5, 'd')], 8)
  assert.notEqual(one.membership.fingerprint, two.membership.fingerprint)
  const { updates, wanted } = two.membership.diffDigest(one.membership.digest())
  one.step({ kind: 'merge', updates })
  two.step({ kind: 'merge', updates: one.membership.updatesFor(wanted) })
  assert.equal(one.membership.fingerprint, two.membership.fingerprint)
  one.advance(250, ['c', 'd'])
  assert.equal(one.state('b'), 'suspect')
  assert.equal(two.get('c')?.incarnation, 7)
})

test('queued updates make no tick due while there is no peer', () => {
  const alone = new MembershipHarness()
  alone.advance(1000)
  assert.ok(alone.membership.dueMs > alone.nowMs)
  alone.join('b')
  assert.ok(alone.membership.dueMs <= alone.nowMs)
})

test('an oversized member address never causes an oversized message', () => {
  const a = new MembershipHarness()
  a.join('b', 'c')
  const gossipAddress = '\u0001'.repeat(170)
  a.step({ kind: 'join', seeds: [{ id: idOf('d'), meta: { ...metaOf('d'), gossipAddress } }] })
  a.advance(10_000, ['b', 'c'])
  assert.equal(a.state('d'), 'dead')
  const lengths = sentIn(a.effects).map((sent) => encodeSwimMessage(sent).length)
  assert.ok(Math.max(...lengths) <= lanDefaults.maxPayloadBytes)
})

const isRequest = (effect: MembershipEffect): boolean =>
  effect.kind === 'send-by-stream' && effect.message.kind === 'ping-request'

test('without a TCP connection to a silent member, a connected relay is asked, and its ack is reported', () => {
  const a = new MembershipHarness({}, () => idOf('m'))
  a.join('b', 'm')
  while (a.nowMs < 5000 && !a.effects.some(isRequest)) a.advance(25, ['m'])
  const request = a.effects.find(isRequest)
  assert.ok(request?.kind === 'send-by-stream' && request.message.kind === 'ping-request')
  assert.deepEqual([request.to, request.message.target], [idOf('m'), idOf('b')])
  const { seq } = request.message
  const proof = signerOf('b').sign(relayedAckText(idOf('a'), seq))
  const effects = a.receive('m', { kind: 'ack', seq, subject: idOf('b'), proof })
  assert.deepEqual(
    effects.filter(({ kind }) => kind === 'relayed-ack'),
    [{ kind: 'relayed-ack', node: idOf('b') }],
  )
})
