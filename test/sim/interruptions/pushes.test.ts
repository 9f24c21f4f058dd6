// Every combination of a phase of an image's way and a fault of each node on it, with the real meshctl, API and
// blob stores. The cases run together, because they wait in real time.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import { PassThrough, type Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { holdImage } from '#test/support/images/docker-script.ts'
import { startImageCluster, type ImageCluster } from '#test/support/images/image-cluster.ts'
import { blobOf, testImage } from '#test/support/images/test-image.ts'
import { succeeded } from '#test/support/meshctl.ts'

const layerBytes = 400_000
const layers = [randomBytes(layerBytes), randomBytes(layerBytes)] as const
const image = testImage(layers)

/** What the connections of the node do, and for how long. */
const faults = {
  'power cut': { does: 'break', ms: 6000 },
  '10 s of silence': { does: 'stall', ms: 10_000 },
  'daemon restart': { does: 'break', ms: 1000 },
  'new leader': { does: 'nothing', ms: 1000 },
} as const

/** The connections to one role. The fault begins once `afterBytes` have passed. */
class FaultyLine {
  bytes = 0
  isInjected = false
  #outage: Promise<void> | null = null
  readonly #cluster: ImageCluster
  readonly #fault: (typeof faults)[keyof typeof faults]
  readonly #afterBytes: number

  constructor(cluster: ImageCluster, fault: keyof typeof faults, afterBytes: number) {
    this.#cluster = cluster
    this.#fault = faults[fault]
    this.#afterBytes = afterBytes
  }

  /** Waits while the line is silent, and throws while it is broken. */
  async pass(): Promise<void> {
    if (this.#outage && this.#fault.does === 'break') throw new Error('connect ECONNREFUSED')
    if (this.#fault.does === 'stall') await this.#outage
  }

  /** Copies the data, until it ends or the line breaks. */
  async carry(from: Duplex, to: Duplex): Promise<void> {
    try {
      for await (const chunk of from.iterator({ destroyOnReturn: false })) {
        if (this.bytes >= this.#afterBytes && !this.isInjected) this.#inject()
        await this.pass()
        this.bytes += (chunk as Buffer).length
        to.write(chunk)
      }
    } catch {
      from.destroy()
    }
    to.end()
  }

  #inject(): void {
    const { mesh } = this.#cluster
    const barrier = mesh.barrier.bind(mesh)
    this.isInjected = true
    if (this.#fault.does === 'nothing') {
      mesh.barrier = () => Promise.reject(new MeshError({ code: 'raft/no-leader' }))
    }
    this.#outage = sleep(this.#fault.ms).then(() => {
      mesh.barrier = barrier
      this.#outage = null
    })
  }
}

/** Lets the blobs that a node reads cross the line. */
function readThrough({ streams }: ImageCluster['nodes'][number], line: FaultyLine): void {
  const open = streams.open.bind(streams)
  streams.open = async (...args) => {
    await line.pass()
    const stream = await open(...args)
    const passed = new PassThrough().once('close', () => stream.destroy())
    void line.carry(stream, passed)
    return passed
  }
}

async function push(cluster: ImageCluster, line?: FaultyLine) {
  const path = join(cluster.root, 'line.sock')
  const server = createServer((client) => {
    const api = connect(cluster.api.socketPath).on('error', () => client.destroy())
    api.pipe(client.on('error', () => api.destroy()))
    void (line?.carry(client, api) ?? client.pipe(api))
  })
  cluster.defer(() => void server.close())
  await once(server.listen(path), 'listening')
  await holdImage(cluster, image, 'classic')
  const env = { PATH: `${cluster.root}/bin:${process.env['PATH']}` }
  return succeeded(meshctl(path, ['image', 'push', 'app'], { env, speedup: 1 }))
}

/** Each returns its line, and the most bytes that may cross it. */
const phases = {
  'upload to a manager': async (cluster, fault) => {
    const line = new FaultyLine(cluster, fault, 1.7 * layerBytes)
    const { out, err } = await push(cluster, line)
    // Each layer's line counts all its parts. Random bytes do not compress.
    assert.equal(out.match(/: sent 390\.\dKiB$/gm)?.length, 2, out)
    if (faults[fault].does === 'break') {
      assert.match(err, /^warning: the connection to \S+ broke during the upload of layer \w+; /)
      assert.match(out, /: the upload goes on after \d/)
    }
    return [line, 2.7 * layerBytes]
  },
  'copy to the only other manager that is up': async (cluster, fault) => {
    const line = new FaultyLine(cluster, fault, 1.5 * layerBytes)
    cluster.mesh.setMember(cluster.nodes[2].id, 'dead')
    readThrough(cluster.nodes[1], line)
    await push(cluster)
    return [line, 2.1 * layerBytes]
  },
  'pull by a worker': async (cluster, fault) => {
    const line = new FaultyLine(cluster, fault, 0.5 * layerBytes)
    const { blobs } = cluster.nodes[3]
    await push(cluster)
    await cluster.createService('web', 'app', 4)
    readThrough(cluster.nodes[3], line)
    assert.ok(layers[0].equals(await blobs.read(blobOf(layers[0]), blobs.signal, buffer)))
    return [line, 1.1 * layerBytes]
  },
} satisfies Record<
  string,
  (cluster: ImageCluster, fault: keyof typeof faults) => Promise<[FaultyLine, number]>
>

describe('an image arrives, and what had arrived is not sent again', { concurrency: true }, () => {
  for (const [phase, run] of Object.entries(phases)) {
    for (const fault of Object.keys(faults) as (keyof typeof faults)[]) {
      test(`${phase}: ${fault}`, async () => {
        await using cluster = await startImageCluster()
        const [line, maxBytes] = await run(cluster, fault)
        assert.ok(line.isInjected)
        assert.ok(line.bytes < maxBytes, `${line.bytes} bytes were sent`)
        assert.ok(cluster.nodes.filter((node) => node.files().length === 3).length >= 2)
      })
    }
  }
})
