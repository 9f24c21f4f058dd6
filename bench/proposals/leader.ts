import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import type { Change } from '#mesh/catalog/types.ts'
import { caDigest, formatJoinToken } from '#mesh/identity/join-token.ts'
import type { LocalMeshNode } from '#mesh/node/local-mesh-node.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { encodeTransaction } from '#mesh/wire/transaction.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { RealNodes, type RealNode } from '#test/mesh/node/real-nodes.ts'
import { sleep } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { cpuSeconds, MachineLoad } from '#test/support/load/process-cost.ts'
import { formatSpread, quantile, formatNumber, type Result } from '../result.ts'

const block = '127.0.48'
const concurrency = 64
const proposalBytes = 256
const warmUpMs = 5000
const windowMs = 1000
const windows = 10
const sequentialProposals = 500

/** Runs the leader in this process and each of two followers in a child process. */
async function measure(): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const nodes = scope.use(new RealNodes(block))
  const leader = await nodes.bootstrap()
  const followers = [await startFollower(2, leader), await startFollower(3, leader)]
  scope.defer(async () => {
    for (const follower of followers) follower.disconnect()
    await Promise.all(followers.map((follower) => once(follower, 'exit')))
  })
  await waitFor('there are three voters', () => countVoters(leader) === 3, 10_000)

  const { node } = leader
  await runConcurrently(node, warmUpMs)
  const many = await measureConcurrent(node, followers)
  const single = await measureSequential(node)
  return [...many, single, await measureSync(nodes.dir)]
}

async function startFollower(number: number, { view }: RealNode): Promise<ChildProcess> {
  const cluster = meshPolicy.clusterCa(view)
  if (cluster === null) throw new Error('the leader has no CA')
  const digest = caDigest(cluster.caCertificatePem)
  const token = formatJoinToken({ caDigest: digest, secret: cluster.joinSecrets.manager })
  const child = fork(join(import.meta.dirname, 'follower.ts'), [block, String(number), token])
  await Promise.race([
    once(child, 'message'),
    once(child, 'exit').then(() => Promise.reject(new Error(`follower ${number} exited`))),
  ])
  return child
}

const countVoters = ({ node, view }: RealNode): number =>
  meshPolicy.members(view).filter((member) => node.isRaftMember(member.node)).length

async function measureConcurrent(
  node: LocalMeshNode,
  followers: readonly ChildProcess[],
): Promise<Result[]> {
  const load = new MachineLoad()
  const pids = [process.pid, ...followers.map(({ pid = 0 }) => pid)]
  const before = pids.map(cpuSeconds)
  const rates: number[] = []
  const latencies: number[] = []
  for (let window = 0; window < windows; window++) {
    const startedMs = performance.now()
    const found = await runConcurrently(node, windowMs)
    rates.push(found.length / ((performance.now() - startedMs) / 1000))
    latencies.push(...found)
  }
  const used = pids.map((pid, at) => cpuSeconds(pid) - (before[at] ?? 0))
  const micros = used.map((seconds) => formatNumber((seconds * 1e6) / latencies.length)).join(', ')
  const total = used.reduce((sum, seconds) => sum + seconds, 0)
  const shared = `${load.describe(total)}; µs of CPU a commit on leader and followers: ${micros}`
  return [
    {
      name: `${concurrency} proposals of ${proposalBytes} bytes at once`,
      value: quantile(rates, 0.5),
      unit: 'commits/s',
      target: { atLeast: 5000 },
      spread: `${formatSpread(rates)}; ${shared}`,
    },
    {
      name: `p99 of ${concurrency} at once`,
      value: quantile(latencies, 0.99),
      unit: 'ms',
      target: { atMost: 20 },
      spread: formatSpread(latencies),
    },
  ]
}

async function measureSequential(node: LocalMeshNode): Promise<Result> {
  const latencies: number[] = []
  for (let number = 0; number < sequentialProposals; number++) {
    latencies.push(await proposeOne(node, 0))
  }
  return {
    name: 'one proposal at a time, median',
    value: quantile(latencies, 0.5),
    unit: 'ms',
    target: { atMost: 3 },
    spread: `${formatSpread(latencies)}, p99 ${formatNumber(quantile(latencies, 0.99))}`,
  }
}

/**
 * Runs clients that each propose again as soon as their last proposal is applied. Resolves with the
 * latencies in milliseconds.
 */
async function runConcurrently(node: LocalMeshNode, durationMs: number): Promise<number[]> {
  const latencies: number[] = []
  const endMs = performance.now() + durationMs
  const client = async (number: number): Promise<void> => {
    while (performance.now() < endMs) latencies.push(await proposeOne(node, number))
  }
  await Promise.all(Array.from({ length: concurrency }, (_, number) => client(number)))
  return latencies
}

async function proposeOne(node: LocalMeshNode, client: number): Promise<number> {
  const startedMs = performance.now()
  const result = await node.propose(changesOf(client))
  if (result.kind !== 'applied') throw new Error(`refused: ${result.refusal.code}`)
  return performance.now() - startedMs
}

const created = new Set<number>()

/**
 * Creates the client's object on the first call, and replaces it with one of equal size after that.
 */
function changesOf(client: number): readonly Change[] {
  const isNew = !created.has(client)
  created.add(client)
  const object = { kind: 'bench', id: `lane-${client}`, claims: [], body: { filler } }
  return [isNew ? { kind: 'create', object } : { kind: 'update', object, ifVersion: null }]
}

const filler = 'x'.repeat(
  proposalBytes -
    encodeTransaction({
      request: 'x'.repeat(25),
      atMs: Date.now(),
      changes: [
        {
          kind: 'update',
          object: { kind: 'bench', id: 'lane-00', claims: [], body: { filler: '' } },
          ifVersion: null,
        },
      ],
    }).length,
)

/** Measures the disk's own latency, as a baseline for the other results. */
async function measureSync(dir: string): Promise<Result> {
  const file = await new FsDisk(dir).openAppend('sync-probe')
  const samples: number[] = []
  const data = new Uint8Array(proposalBytes)
  for (let number = 0; number < 200; number++) {
    await sleep(1)
    const startedMs = performance.now()
    await file.append(data)
    await file.sync()
    samples.push(performance.now() - startedMs)
  }
  await file.close()
  return {
    name: 'an append and fdatasync of this disk, median',
    value: quantile(samples, 0.5),
    unit: 'ms',
    spread: `${formatSpread(samples)}, p99 ${formatNumber(quantile(samples, 0.99))}`,
  }
}

process.send?.(await measure())
process.disconnect?.()
