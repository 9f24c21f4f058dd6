// The clients of the sites, and the certificates that they trust.

import assert from 'node:assert/strict'
import { createPublicKey } from 'node:crypto'
import type { Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { connect, createSecureContext } from 'node:tls'
import { createRootCa, issueTlsCertificate } from '#mesh/identity/certificate-authority.ts'
import { generateKeyPem, newKeyTypes } from '#mesh/identity/key-types.ts'
import { dayMs } from '#test/support/acme/key-pairs.ts'
import { getOver } from '#test/support/http.ts'
import type { NamespaceSockets } from '#test/support/namespace-sockets.ts'

export const metricsPort = 9323
const timeoutMs = 60_000
const clusterId = '0'.repeat(25)

/** The body of `POST /mesh/certificates`. */
export interface SiteCertificate {
  readonly ChainPem: string
  readonly KeyPem: string
}

/** Sends requests to one node, each on a new connection from the node's own network namespace. */
export class SiteVisitors {
  readonly #ca = createRootCa(clusterId, Date.now(), 'Test CA', newKeyTypes.site)
  readonly #secureContext = createSecureContext({ ca: this.#ca.caCertificatePem })
  readonly #sockets: NamespaceSockets
  readonly #address: string

  constructor(sockets: NamespaceSockets, address: string) {
    this.#sockets = sockets
    this.#address = address
  }

  /** Issues a P-384 certificate that the visitors trust, with its issuer in the chain. */
  certify(host: string): SiteCertificate {
    const KeyPem = generateKeyPem(newKeyTypes.site)
    const publicKey = createPublicKey(KeyPem).export({ type: 'spki', format: 'der' })
    const notAfterMs = Date.now() + 89 * dayMs
    const subject = { clusterId, commonName: host, hosts: [host], publicKey, notAfterMs }
    const leaf = issueTlsCertificate(this.#ca, subject, Date.now())
    return { ChainPem: leaf + this.#ca.caCertificatePem, KeyPem }
  }

  /** Requests a page over HTTPS. Rejects unless the certificate is valid and the status is `expected`. */
  async visit(host: string, path = '/', expected = 200): Promise<void> {
    const socket = await this.#connect(this.#address, 443)
    const secured = connect({ socket, servername: host, secureContext: this.#secureContext })
    secured.setTimeout(timeoutMs, () => secured.destroy(new Error(`${host}${path} timed out`)))

    // Node's HTTP client drops an open socket that has unread bytes, even those of the TLS handshake.
    secured.write(`GET ${path} HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`)
    const status = Number(/^HTTP\/1\.1 (\d+)/.exec(await text(secured))?.[1])
    assert.equal(status, expected, `${host}${path} answered ${status}`)
  }

  /** Reads the daemon's metrics, as Prometheus does. */
  async scrape(): Promise<void> {
    const host = '127.0.0.1'
    const socket = await this.#connect(host, metricsPort)
    const { status } = await getOver(socket, { host }, timeoutMs, '/metrics')
    assert.equal(status, 200)
  }

  #connect(host: string, port: number): Promise<Socket> {
    return this.#sockets.connect({ from: host, host, port })
  }
}
