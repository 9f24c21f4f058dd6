import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { silentLog } from '#mesh/base/log.ts'
import { admitNode, type AdmitDeps } from '#mesh/node/pki/admit-node.ts'
import type { JoinRequest, JoinRefused } from '#mesh/wire/join-message.ts'
import { explainFault, explainToClient } from '#meshd/lifecycle/explain-fault.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { toErrorBody } from '#api/server/api-error.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { toJoinError } from '#mesh/transport/control/join-client.ts'

test("gives a failed bind of the daemon's own ports the remedy for its errno", () => {
  const control = {
    code: 'transport/cannot-listen',
    host: '10.0.0.1',
    port: 80,
    protocol: 'tcp',
  } as const
  const metrics = { code: 'daemon/port-taken', address: '10.0.0.1:80', purpose: 'metrics' } as const
  for (const [fault, errno, hint] of [
    [control, 'EACCES', /try: .*CAP_NET_BIND_SERVICE/],
    [metrics, 'EACCES', /try: .*CAP_NET_BIND_SERVICE/],
    [control, 'EADDRNOTAVAIL', /try: .*another --listen-addr/],
    [metrics, 'EADDRNOTAVAIL', /try: .*another --metrics-addr/],
    [control, 'EADDRINUSE', /try: stop the program/],
  ] as const) {
    assert.match(explainFault(new MeshError({ ...fault, reason: `listen ${errno}: …` })), hint)
  }
})

test('explains an unreadable Raft log with its path and a remedy', () => {
  const remedies = [
    ['storage/wrong-key', /storage\.key/],
    ['storage/newer-format', /version/],
  ] as const
  for (const [code, remedy] of remedies) {
    const [what, why, hint] = explainFault(new MeshError({ code, path: 'raft/wal/7' })).split('\n')
    assert.match(what ?? '', /^error: .* log/)
    assert.match(why ?? '', /^ {2}why: raft\/wal\/7 /)
    assert.match(hint ?? '', /^ {2}try: /)
    assert.match(hint ?? '', remedy)
  }
})

test('gives a remedy for a damaged file whose fault names none', () => {
  const fault = { code: 'storage/corrupt', path: 'catalog', what: 'not an encrypted file' } as const
  assert.match(explainFault(new MeshError(fault)), /try: restore the file/)
})

const messageOf = (refusal: JoinRefused) =>
  toErrorBody(explainToClient(toJoinError(refusal)))?.message

test("gives a manager's refusal of a wrong token Swarm's message", async () => {
  const { catalog } = new FakeMesh(new FakeClock()).view()
  const deps = {
    policy: meshPolicy,
    catalog: () => catalog,
    barrier: async () => {},
    log: silentLog,
  }
  const at = '192.0.2.1:2377'
  const request = { secret: 'wrong', controlAddress: at, gossipAddress: at, dataPathAddress: at }
  const reply = await admitNode(request as JoinRequest, '192.0.2.1', deps as AdmitDeps)
  assert.ok(reply.kind === 'refused')

  assert.match(messageOf(reply) ?? '', /A valid join token is necessary/)
  assert.equal(messageOf({ kind: 'refused', reason: 'another reason' }), undefined)
})
