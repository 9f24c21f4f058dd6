import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createListener, type Socket } from 'node:net'
import { pipeline } from 'node:stream/promises'
import { createSecureContext, TLSSocket, type SecureContext } from 'node:tls'
import QuickLRU from 'quick-lru'
import type { Clock } from '#mesh/base/clock.ts'
import type { Disk } from '#mesh/base/disk.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { createRootCa, issueTlsCertificate } from '#mesh/identity/certificate-authority.ts'
import { generateKeys } from '#mesh/identity/key-types.ts'
import { repositoryOf } from '#model/formats/image-reference.ts'
import { blobsOf, findPushedImage, manifestMediaType, manifestOf } from '#model/images/image.ts'
import type { ImageBlob, PushedImage } from '#model/images/image.ts'
import type { PushedImageSource, PushedImages, RegistryCa } from '../containers/container-engine.ts'
import { engineFault } from '../containers/engine-fault.ts'
import type { ClusterBlobs } from './cluster-blobs.ts'

interface LoopbackRegistryDeps {
  readonly blobs: Pick<ClusterBlobs, 'read'>
  readonly catalog: () => CatalogReader
  readonly disk: Pick<Disk, 'read' | 'replace'>
  readonly log: Log
  readonly clock: Clock
  readonly self: NodeId
}

const host = '127.0.0.1'
/**
 * The first port on which the registry tries to listen. It is above Linux's ephemeral ports and the
 * dynamic published ports, which would take it by chance.
 */
const firstPort = 62377
const portCount = 100
/**
 * The file in which the registry's port is saved, because the port is part of the name under which
 * the engine keeps an image.
 */
const portFile = 'image-port'
const username = 'meshd'
const maxConnections = 512
/** Most connections that have not sent the password. A further connection replaces the oldest. */
const maxAnonymous = 256
const pathPattern = /^\/v2\/.+\/(manifests|blobs)\/(sha256:[0-9a-f]{64})(?:\?|$)/

/** An image that the engine was told to pull, and why its latest request failed. */
interface Offer {
  readonly image: PushedImage
  failure: string | null
}

/**
 * The registry from which this node's engine pulls pushed images: the pull half of the OCI
 * Distribution Specification 1.1. It speaks plain HTTP until an engine needs TLS.
 * It listens from the first pull on, and serves only the images that `locate` has returned.
 */
export class LoopbackRegistry implements PushedImages, Disposable {
  readonly #deps: LoopbackRegistryDeps
  /** The password that the engine must send, because other users of the machine can connect too. */
  readonly #password = randomBytes(24).toString('base64url')
  readonly #offers = new QuickLRU<string, Offer>({ maxSize: 512 })
  readonly #server = createServer((req, res) => this.#serve(req, res))
  readonly #listener = createListener({ noDelay: true }, (socket) => this.#admit(socket))
  readonly #connections = new Set<Socket>()
  /** The connections that have not sent the password, oldest first. */
  readonly #anonymous = new Set<Socket>()
  #tls: RegistryTls | null = null
  #port: Promise<number> | null = null

  constructor(deps: LoopbackRegistryDeps) {
    this.#deps = deps
    this.#listener.maxConnections = maxConnections
    this.#listener.unref().on('error', () => {})
  }

  async locate(reference: string): Promise<PushedImageSource | null> {
    const image = findPushedImage(this.#deps.catalog(), reference)
    if (image === undefined) return null
    const offer = this.#offers.get(image.Digest) ?? { image, failure: null }
    offer.failure = null
    this.#offers.set(image.Digest, offer)
    const port = await (this.#port ??= this.#listen().catch((error: unknown) => {
      this.#port = null
      throw error
    }))
    const serveraddress = `${host}:${port}`
    const login = JSON.stringify({ username, password: this.#password, serveraddress })
    return {
      local: `${serveraddress}/${pathOf(reference)}@${image.Digest}`,
      registryAuth: Buffer.from(login).toString('base64').replaceAll('+', '-').replaceAll('/', '_'),
      failure: () => offer.failure,
      enableTls: () => this.#enableTls(serveraddress),
    }
  }

  [Symbol.dispose](): void {
    this.#listener.close()
    for (const socket of this.#connections) socket.destroy()
  }

  /** TLS stays on, because an engine that accepts plain HTTP tries TLS first, with any certificate. */
  #enableTls(registry: string): RegistryCa {
    const { self, clock } = this.#deps
    this.#tls ??= createRegistryTls(self, clock.nowMs())
    return { registry, name: `meshd-${self}`, pem: this.#tls.caPem }
  }

  async #listen(): Promise<number> {
    const { disk, log } = this.#deps
    const text = new TextDecoder().decode((await disk.read(portFile)) ?? undefined)
    const range = Array.from({ length: portCount }, (_, at) => firstPort + at)
    const saved = range.filter((port) => port === Number(text))

    for (const port of [...saved, ...range]) {
      try {
        await once(this.#listener.listen({ host, port }), 'listening')
      } catch {
        continue
      }
      // Under another port, the engine only reads the manifest again.
      if (!saved.includes(port)) {
        await disk.replace(portFile, Buffer.from(`${port}\n`)).catch(() => {})
      }
      log.info({ address: `${host}:${port}` }, 'serving pushed images to the engine')
      return port
    }

    const ports = `${host}:${firstPort} to ${firstPort + portCount - 1}`
    throw engineFault('engine/refused', `cannot serve the pushed image on any port from ${ports}`)
  }

  /** Makes room for a new connection, so that no process without the password can exclude the engine. */
  #admit(accepted: Socket): void {
    const secureContext = this.#tls?.context
    const socket = secureContext
      ? new TLSSocket(accepted, { isServer: true, secureContext })
      : accepted
    for (const sockets of [this.#connections, this.#anonymous]) {
      sockets.add(socket.once('close', () => sockets.delete(socket)))
    }
    this.#server.emit('connection', socket)

    const [oldest] = this.#anonymous
    if (oldest !== undefined && this.#anonymous.size > maxAnonymous) {
      this.#anonymous.delete(oldest.destroy())
    }
  }

  #serve(req: IncomingMessage, res: ServerResponse): void {
    res.setHeader('docker-distribution-api-version', 'registry/2.0')
    if (!this.#isAuthorized(req)) {
      res.setHeader('www-authenticate', 'Basic realm="meshd"')
      return sendFailure(res, 401, 'UNAUTHORIZED', 'only meshd may pull from this address')
    }
    this.#anonymous.delete(req.socket)

    if (req.method !== 'GET' && req.method !== 'HEAD') {
      return sendFailure(res, 405, 'UNSUPPORTED', 'use `meshctl image push`')
    }
    if (req.url === '/v2/') return void res.end()
    const [, kind, digest = ''] = pathPattern.exec(req.url ?? '') ?? []
    if (kind === 'blobs') return this.#serveBlob(req, res, digest)
    const offer = this.#offers.get(digest)
    if (offer === undefined) return sendFailure(res, 404, 'MANIFEST_UNKNOWN', 'manifest unknown')
    const manifest = manifestOf(offer.image)
    writeHead(res, manifestMediaType, { Digest: digest, Size: manifest.length }).end(manifest)
  }

  /**
   * Answers the engine's GET or HEAD of a blob of an offered image. A `Range` is ignored, as RFC
   * 9110 §14.2 allows, because a blob is checked as a whole.
   */
  #serveBlob(req: IncomingMessage, res: ServerResponse, digest: string): void {
    const find = ({ image }: Offer) => blobsOf([image]).find(({ Digest }) => Digest === digest)
    const offers = [...this.#offers.values()].filter(find)
    const blob = offers[0] && find(offers[0])
    if (blob === undefined) return sendFailure(res, 404, 'BLOB_UNKNOWN', 'blob unknown')

    const start = (): ServerResponse => writeHead(res, 'application/octet-stream', blob)
    if (req.method === 'HEAD') return void start().end()
    const closed = new AbortController()
    // A response that a failed read has destroyed has an error, unlike one that the engine left.
    res.once('close', () => {
      if (!res.errored) closed.abort()
    })
    this.#deps.blobs
      .read(blob, closed.signal, (content) => pipeline(content, start()))
      .catch((error: unknown) => {
        if (closed.signal.aborted) return
        const reason = describeFault(error)
        for (const offer of offers) offer.failure = reason
        // After a 5xx, an engine would try again for 50 s before the task could show the reason.
        if (!res.headersSent) sendFailure(res, 404, 'BLOB_UNKNOWN', reason)
      })
  }

  #isAuthorized({ headers }: IncomingMessage): boolean {
    const expected = `Basic ${btoa(`${username}:${this.#password}`)}`
    return timingSafeEqual(hashOf(headers.authorization ?? ''), hashOf(expected))
  }
}

/** The registry's certificate, and the CA that has issued it. */
interface RegistryTls {
  readonly context: SecureContext
  readonly caPem: string
}

/** Creates a CA for one certificate. No key leaves the process, and that of the CA is discarded. */
function createRegistryTls(self: NodeId, nowMs: number): RegistryTls {
  const ca = createRootCa(self, nowMs, 'meshd pushed images', 'P-384')
  const { privateKey, publicKey } = generateKeys('P-384')
  const subject = {
    clusterId: self,
    commonName: host,
    publicKey: publicKey.export({ type: 'spki', format: 'der' }),
    hosts: [host],
    notAfterMs: Infinity,
  }
  const cert = issueTlsCertificate(ca, subject, nowMs)
  const key = privateKey.export({ type: 'pkcs8', format: 'pem' })
  return { context: createSecureContext({ cert, key }), caPem: ca.caCertificatePem }
}

const hashOf = (text: string): Buffer => createHash('sha256').update(text).digest()

/**
 * Turns an image reference, whose registry may have a port or capitals, into a valid repository
 * path. The path is only a label.
 */
function pathOf(reference: string): string {
  const words = repositoryOf(reference).slice(0, 200).toLowerCase()
  return words.replace(/[^a-z0-9]{2,}|:/g, '-').replace(/^[^a-z0-9]|[^a-z0-9]$/g, '') || 'image'
}

const writeHead = (
  res: ServerResponse,
  type: string,
  { Digest, Size }: ImageBlob,
): ServerResponse =>
  res.writeHead(200, {
    'content-type': type,
    'content-length': Size,
    'docker-content-digest': Digest,
  })

function sendFailure(res: ServerResponse, status: number, code: string, message: string): void {
  const body = JSON.stringify({ errors: [{ code, message }] })
  res.writeHead(status, { 'content-type': 'application/json' }).end(body)
}
