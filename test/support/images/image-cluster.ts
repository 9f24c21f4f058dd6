// Nodes with real blob stores and streams, around one `FakeMesh` and the API of its first node.
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { Agent } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import type { Caller } from '#api/server/deps.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { toJson } from '#model/catalog-object.ts'
import type { Node } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import { BlobKeeper } from '#node/images/blob-keeper.ts'
import { ClusterBlobs } from '#node/images/cluster-blobs.ts'
import type { NodeStreams } from '#node/streams/node-streams.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom as random } from '#platform/runtime/system-random.ts'
import { startApi } from '../api-server.ts'
import { meshctl, type FakeIoOptions } from '../fakes/fake-io.ts'
import { FakeMesh } from '../fakes/fake-mesh.ts'
import { StreamNetwork } from '../fakes/node-streams.ts'

const gib = 1024 ** 3

/** Only the first node has an API. */
const dialApi = () => ({ target: 'http://127.0.0.1:1', agent: new Agent() })

/** One node of `startImageCluster`. Its disk has 100 GiB. */
export interface ImageNode {
  readonly id: NodeId
  readonly blobs: ClusterBlobs
  readonly streams: NodeStreams
  readonly directory: string
  readonly space: { freeBytes: number }
  /** The names of the files in its store. */
  readonly files: () => string[]
  /** Runs one pass of its keeper, which does nothing by itself. */
  readonly pass: () => Promise<void>
}

/** Starts the managers `n1` to `n3`, and the worker `n4`. All have an engine for amd64. */
export async function startImageCluster(caller: Caller = { kind: 'local' }) {
  await using scope = new AsyncDisposableStack()
  const root = scope.adopt(mkdtempSync(join(tmpdir(), 'images-')), (path) =>
    rmSync(path, { recursive: true, maxRetries: 5 }),
  )
  let skippedMs = 0
  const clock: Clock = {
    nowMs: () => Date.now() + skippedMs,
    monotonicMs: () => performance.now() + skippedMs,
    after: (delayMs, action) => systemClock.after(delayMs, action),
    every: () => () => {},
  }
  const mesh = new FakeMesh(clock, ['n1', 'n2', 'n3', 'n4'])
  const changeNode = (id: NodeId, change: (node: Node) => Node): void => {
    const { claims = [], body } = { ...mesh.view().catalog.get('node', id) }
    const object = { kind: 'node', id, claims, body: toJson(change(body as unknown as Node)) }
    mesh.apply([{ kind: 'update', object, ifVersion: null }])
  }
  const setRole = ({ id }: Pick<ImageNode, 'id'>, Role: 'manager' | 'worker'): void =>
    changeNode(id, (node) => ({ ...node, Spec: { ...node.Spec, Role } }))
  const network = scope.use(new StreamNetwork())
  const nodes: ImageNode[] = []
  for (const id of mesh.nodeIds) {
    changeNode(id, (it) => ({ ...it, Description: { ...it.Description, Runtime: 'docker' } }))
    const dataDir = join(root, id)
    const directory = join(dataDir, 'images')
    mkdirSync(directory, { recursive: true })
    const space = { freeBytes: 90 * gib, totalBytes: 100 * gib }
    const node = {
      self: id,
      get role() {
        return nodeById(mesh.view().catalog, id)?.role ?? 'worker'
      },
      leader: () => ({ ...mesh.leader(), isSelf: id === mesh.self }),
      barrier: () => mesh.barrier(),
      propose: mesh.propose.bind(mesh),
      watchCatalog: () => () => {},
    }
    const streams = await network.add(id)
    const deps = { node, view: mesh.view, clock, log }
    const measureSpace = async () => space
    const blobs = new ClusterBlobs({ ...deps, streams, dataDir, random, measureSpace })
    // A keeper begins with a pass, so it is created only for the first one that the test asks for.
    let keeper: BlobKeeper | undefined
    const pass = (): Promise<void> => {
      // Skips the pause between two passes.
      skippedMs += 200
      keeper ??= new BlobKeeper(blobs, deps)
      return keeper.run()
    }
    scope.use(blobs)
    scope.defer(() => {
      skippedMs += 200
      return keeper?.[Symbol.asyncDispose]()
    })
    const files = () => readdirSync(directory).sort()
    nodes.push({ id, blobs, streams, directory, space, files, pass })
  }
  const [n1, n2, n3, n4] = nodes
  assert.ok(n1 && n2 && n3 && n4)
  setRole(n4, 'worker')
  const overrides = { node: mesh, view: mesh.view, blobs: n1.blobs, clock, dialApi }
  const api = scope.use(await startApi(overrides, { caller }))
  const client = scope.use(new MeshClient({ kind: 'unix', path: api.socketPath }))
  return Object.assign(scope.move(), {
    root,
    socketPath: api.socketPath,
    mesh,
    api,
    client,
    nodes: [n1, n2, n3, n4] as const,
    setRole,
    changeNode,
    skip: (ms: number): void => void (skippedMs += ms),
    /** Creates a service with a task on each of the first `Replicas` nodes. */
    createService: (Name: string, Image: string, Replicas = 1) =>
      client.call('POST /services/create', {
        body: {
          Name,
          TaskTemplate: { ContainerSpec: { Image } },
          Mode: { Replicated: { Replicas } },
        },
      }),
    meshctl: (args: readonly string[], options?: FakeIoOptions) =>
      meshctl(api.socketPath, args, { speedup: 1, ...options }),
  })
}

export type ImageCluster = Awaited<ReturnType<typeof startImageCluster>>
