import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { VersionRange } from '#mesh/discovery/types.ts'
import type { MessageBody, SwimMessage } from '#mesh/membership/message.ts'
import { lanDefaults } from '#mesh/membership/options.ts'
import {
  decodePublishedRecords,
  decodeSyncRequest,
  decodeSyncResponse,
  differencesCodec,
  encodePublishedRecords,
  encodeSyncRequest,
  encodeSyncResponse,
  summaryCodec,
} from '#mesh/wire/discovery-message.ts'
import { decodeJson, encodeJson } from '#mesh/wire/frames.ts'
import {
  joinReply,
  joinRequest,
  type JoinReply,
  type JoinRequest,
} from '#mesh/wire/join-message.ts'
import { checkRequestCodec, checkResponseCodec } from '#mesh/wire/manager-messages.ts'
import {
  decodeMemberSyncRequest,
  decodeMemberSyncResponse,
  encodeMemberSyncRequest,
  encodeMemberSyncResponse,
  type MemberSyncRequest,
  type MemberSyncResponse,
} from '#mesh/wire/member-sync-message.ts'
import {
  renewalReply,
  renewalRequest,
  type RenewalReply,
  type RenewalRequest,
} from '#mesh/wire/renewal-message.ts'
import { decodeSwimMessage, encodeSwimMessage } from '#mesh/wire/swim-message.ts'
import { codecTarget, fuzzTest, type FuzzTarget } from '../support/fuzz.ts'

const n1 = nodeId('1'.repeat(25))
const n2 = nodeId('2'.repeat(25))

const meta = {
  name: 'n1',
  gossipAddress: '10.0.0.1:7946',
  controlAddress: '10.0.0.1:2377',
  dataPathAddress: '[2001:db8::1]:4789',
}
const signature = 'A'.repeat(86)
const bodies: MessageBody[] = [
  { kind: 'ping', seq: 7, target: n2 },
  { kind: 'ack', seq: 7, subject: n1 },
  { kind: 'nack', seq: 8, subject: n1 },
  { kind: 'ping-request', seq: 9, target: n2 },
  { kind: 'ping', seq: 7, target: n2, request: { requester: n1, seq: 9 } },
  { kind: 'ack', seq: 7, subject: n1, proof: signature },
  { kind: 'gossip' },
]
const swimMessages = bodies.map((body): SwimMessage => ({
  ...body,
  sender: { id: n1, incarnation: 3, health: 0 },
  updates: [
    { kind: 'alive', node: n2, incarnation: 1, meta, signature },
    { kind: 'suspect', node: n2, incarnation: 1, by: n1 },
    { kind: 'dead', node: n2, incarnation: 2, by: n1 },
    { kind: 'left', node: n2, incarnation: 4, meta, signature },
  ],
}))

const [anyMessage] = swimMessages
const updates = anyMessage?.updates ?? []
const memberRequests: MemberSyncRequest[] = [
  { kind: 'compare', fingerprint: 2 ** 51 },
  { kind: 'digest', digest: [{ node: n1, incarnation: 3, state: 'suspect' }] },
  { kind: 'updates', updates },
]
const memberResponses: MemberSyncResponse[] = [
  { isSame: true, updates: [], wanted: [] },
  { isSame: false, updates, wanted: [n2] },
]

const range: VersionRange = {
  node: n1,
  epoch: 1_795_000_000_000,
  since: 0,
  through: 4,
  isComplete: true,
  records: [
    { version: 2, key: 'task/a', value: { state: 'running', targets: { '80': '127.0.0.1:1' } } },
    { version: 4, key: 'task/b', value: null },
  ],
}
const digest = [
  { node: n1, epoch: 1, through: 4 },
  { node: n2, epoch: 2, through: 0 },
]

const certificateRequest = {
  peerId: `12D3Koo${'W'.repeat(45)}`,
  publicKey: 'cHVibGlj',
  tlsProof: 'dGxz',
  peerProof: 'cGVlcg==',
  pkcs10Proof: 'cGVlcg==',
}
const joinRequests: JoinRequest[] = [
  {
    ...meta,
    version: 2,
    secret: 'a'.repeat(25),
    certificateRequest,
    availability: 'active',
    nowMs: 1,
    nonce: '0123456789abcdef'.repeat(2),
    description: { Hostname: 'n1', Platform: { OS: 'linux' }, Labels: ['a', 1, null] },
  },
]
const joinReplies: JoinReply[] = [
  { kind: 'refused', reason: 'bad token' },
  {
    kind: 'accepted',
    nodeId: n1,
    clusterId: '3'.repeat(25),
    role: 'worker',
    certificatePem: 'pem',
    caCertificatesPem: ['pem'],
    gossipKeys: ['c2VjcmV0'],
    members: [{ ...meta, node: n2, role: 'manager', peerId: '12D3KooW' }],
    nowMs: 1,
    yourAddress: '10.0.0.9',
  },
]

const renewalRequests: RenewalRequest[] = [{ version: 1, node: n1, certificateRequest }]
const renewalReplies: RenewalReply[] = [
  {
    kind: 'issued',
    role: 'manager',
    raftId: 7,
    certificatePem: 'pem',
    caCertificatesPem: ['pem', 'pem'],
  },
  { kind: 'removed' },
  { kind: 'wait', reason: 'no leader' },
]

/** Every accepted update must fit in one packet, beside the largest body and header. */
function assertRelayFits({ updates: received }: SwimMessage): void {
  const sender = { id: n1, incarnation: 2 ** 52, health: 255 }
  const ack = { kind: 'ack', seq: 2 ** 32 - 1, subject: n2, proof: signature } as const
  for (const update of received) {
    const { length } = encodeSwimMessage({ ...ack, sender, updates: [update] })
    assert.ok(length <= lanDefaults.maxPayloadBytes, `${length} bytes do not fit into a packet`)
  }
}

const targets: readonly FuzzTarget[] = [
  codecTarget('swim', swimMessages, {
    encode: encodeSwimMessage,
    decode: decodeSwimMessage,
    check: assertRelayFits,
  }),
  codecTarget('published records', [range], {
    encode: encodePublishedRecords,
    decode: decodePublishedRecords,
  }),
  codecTarget('sync request', [{ groups: [0, 63], digest, ranges: [range] }], {
    encode: encodeSyncRequest,
    decode: decodeSyncRequest,
  }),
  codecTarget('summary', [{ salt: 9, sums: [1, 2 ** 32 - 1] }], summaryCodec),
  codecTarget('differences', [[0, 63]], differencesCodec),
  codecTarget('member sync request', memberRequests, {
    encode: encodeMemberSyncRequest,
    decode: decodeMemberSyncRequest,
  }),
  codecTarget('member sync response', memberResponses, {
    encode: encodeMemberSyncResponse,
    decode: decodeMemberSyncResponse,
  }),
  codecTarget('sync response', [{ digest, ranges: [range], isComplete: true }], {
    encode: encodeSyncResponse,
    decode: decodeSyncResponse,
  }),
  codecTarget('join request', joinRequests, {
    encode: encodeJson,
    decode: (bytes) => decodeJson(joinRequest, bytes),
  }),
  codecTarget('join reply', joinReplies, {
    encode: encodeJson,
    decode: (bytes) => decodeJson(joinReply, bytes),
  }),
  codecTarget('renewal request', renewalRequests, {
    encode: encodeJson,
    decode: (bytes) => decodeJson(renewalRequest, bytes),
  }),
  codecTarget('renewal reply', renewalReplies, {
    encode: encodeJson,
    decode: (bytes) => decodeJson(renewalReply, bytes),
  }),
  codecTarget('manager check request', [{ node: n1 }], checkRequestCodec),
  codecTarget('manager check response', [{ isManager: true, index: 9 }], checkResponseCodec),
]

for (const target of targets) {
  test(`the decoder handles arbitrary bytes: ${target.name}`, (t) => {
    return fuzzTest(t, target)
  })
}
