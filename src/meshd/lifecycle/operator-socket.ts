import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import {
  createApiServer,
  listenOnSocket,
  maxOperatorHeaderBytes,
} from '#api/server/api-listener.ts'
import type { Config } from '../config/config.ts'

/** Serves the requests that arrive on the unix socket. */
export interface SocketHandler {
  request(req: IncomingMessage, res: ServerResponse): void
  upgrade(req: IncomingMessage, socket: Duplex, head: Buffer): void
}

/**
 * The unix socket of the API. It stays open while the node enters and leaves clusters, because
 * the docker CLI continues on the connection on which it sent `swarm init` or `swarm join`.
 */
export class OperatorSocket implements AsyncDisposable {
  readonly #config: Pick<Config, 'socketPath' | 'socketGroup'>
  readonly #server: Server
  #member: { readonly handler: SocketHandler; readonly open: Set<ServerResponse> } | null = null
  #listener: AsyncDisposable | null = null

  /** @param waiting - Serves the socket whenever no member's API does. */
  constructor(config: Pick<Config, 'socketPath' | 'socketGroup'>, waiting: SocketHandler) {
    this.#config = config
    this.#server = createApiServer((req, res) => {
      if (this.#member === null) return waiting.request(req, res)
      const { handler, open } = this.#member
      open.add(res.once('close', () => open.delete(res)))
      handler.request(req, res)
    }, maxOperatorHeaderBytes)
    this.#server.on('upgrade', (req, socket, head) => {
      const handler = this.#member?.handler ?? waiting
      handler.upgrade(req, socket, head)
    })
  }

  /**
   * Starts listening, unless it already does.
   *
   * @throws MeshError `daemon/port-taken`, or `config/invalid` if the group cannot be set.
   */
  async open(): Promise<void> {
    if (this.#listener !== null) return
    const { socketPath, socketGroup } = this.#config
    this.#listener = await listenOnSocket(this.#server, socketPath)
    if (socketGroup !== null) await setGroup(socketPath, socketGroup)
  }

  /**
   * Passes requests to a member's API until the result is disposed. Disposal ends its streams. A
   * response that has not begun, such as that to `swarm leave`, can still be sent.
   */
  async serve(handler: SocketHandler): Promise<Disposable> {
    const open = new Set<ServerResponse>()
    this.#member = { handler, open }
    await this.open()
    return {
      [Symbol.dispose]: () => {
        this.#member = null
        for (const res of open) if (res.headersSent && !res.writableEnded) res.destroy()
      },
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#listener?.[Symbol.asyncDispose]()
  }
}

/**
 * Changes the group of a file by running `chgrp`. Node cannot look up a group by name, and the
 * group may come from a directory service.
 */
async function setGroup(path: string, group: string): Promise<void> {
  const { code, errors, ending } = await runProgram('chgrp', ['--', group, path], { isBrief: true })
  if (code === 0) return
  const reason = `--socket-group: ${errors.trim() || `chgrp ${ending}`}`
  throw new MeshError({ code: 'config/invalid', reason })
}
