// A stand-in for the part of Hetzner Cloud's API that the example calls. Its network is one route of the test.
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import type { Machine } from '#test/support/docker/engine-fixture.ts'

export const floatingIp = { id: 4711, address: '198.18.99.50', token: 'stand-in-token' }

type StandInReply = readonly [status: number, body: object]
const refusal = (status: number, code: string): StandInReply => [status, { error: { code } }]

/** Takes the strictest reading of the reference: an action takes time, and an assigned address is refused. */
export class HetznerStandIn implements Disposable {
  /** The machine that gets the packets for the floating IP. */
  holder: Machine | null = null
  /** How often the address was assigned. */
  assignments = 0
  readonly #machines: readonly Machine[]
  /** The holder once the running action has ended. */
  #nextHolder: Machine | null = null
  readonly #server = createServer((req, res) => {
    void text(req).then((sent) => {
      const [status, body] = this.#handle(req, sent)
      res.writeHead(status).end(JSON.stringify(body))
    })
  })

  constructor(machines: readonly Machine[]) {
    this.#machines = machines
    this.#routeTo(null)
  }

  /** Returns the URL of the API. */
  async listen(host: string): Promise<string> {
    await once(this.#server.listen(8080, host), 'listening')
    return `http://${host}:8080/v1`
  }

  [Symbol.dispose](): void {
    this.#server.close().closeAllConnections()
  }

  #handle({ method, url = '', headers }: IncomingMessage, sent: string): StandInReply {
    if (headers.authorization !== `Bearer ${floatingIp.token}`) return refusal(401, 'unauthorized')

    const { pathname, searchParams } = new URL(url, 'http://api')
    const idOf = (machine: Machine): number => this.#machines.indexOf(machine) + 1
    const resource = `/v1/floating_ips/${floatingIp.id}`
    switch (`${method} ${pathname}`) {
      case 'GET /v1/servers': {
        const named = this.#machines.filter(({ name }) => name === searchParams.get('name'))
        return [200, { servers: named.map((machine) => ({ id: idOf(machine) })) }]
      }
      case `GET ${resource}`:
        return [200, { floating_ip: { server: this.holder && idOf(this.holder) } }]
      case `POST ${resource}/actions/assign`: {
        if (this.holder !== null) return refusal(422, 'floating_ip_assigned')
        const machine = this.#machines[(JSON.parse(sent) as { server: number }).server - 1]
        return machine ? this.#startAction(machine) : refusal(404, 'not_found')
      }
      case `POST ${resource}/actions/unassign`:
        return this.#startAction(null)
      case 'GET /v1/actions/1':
        this.#routeTo(this.#nextHolder)
        return [200, { action: { id: 1, status: 'success' } }]
      default:
        return refusal(404, 'not_found')
    }
  }

  #startAction(nextHolder: Machine | null): StandInReply {
    this.#nextHolder = nextHolder
    return [201, { action: { id: 1, status: 'running' } }]
  }

  #routeTo(machine: Machine | null): void {
    const { address } = floatingIp
    const route = machine ? [address, 'via', machine.daemon.address] : ['blackhole', address]
    execFileSync('ip', ['route', 'replace', ...route])
    this.holder = machine
    if (machine !== null) this.assignments++
  }
}
