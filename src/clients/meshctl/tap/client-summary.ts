// The tables of `meshctl tap --summary` that say who sends the requests.
import { ipFromBytes, ipToBytes } from '#mesh/base/ip-address.ts'
import type { TappedRequest } from '#model/responses/tap.ts'
import { clientClosedRequest } from '#model/stats/client-left.ts'
import { formatTable } from '../output/format.ts'

/** How many networks, and how many user agents, are counted at a time. */
const maxCounted = 1000
const maxRows = 5

/** Counts requests by the client's network and by user agent. */
export class ClientSummary {
  readonly #networks = new BusiestClients('NETWORK')
  readonly #userAgents = new BusiestClients('USER AGENT')

  add({ Client, Caller, UserAgent, Status }: TappedRequest): void {
    const hasLeft = Status === clientClosedRequest
    this.#networks.add(Caller === '' ? networkOf(Client) : `(service ${Caller})`, hasLeft)
    // The quotes set the client's text apart from ours.
    if (UserAgent !== null) this.#userAgents.add(JSON.stringify(UserAgent), hasLeft)
  }

  /** Formats both tables, each after an empty line. A table without rows is left out. */
  format(): string {
    return this.#networks.format() + this.#userAgents.format()
  }
}

/** Returns the /24 or the /48 of an address, which is what one operator usually has. */
function networkOf(address: string): string {
  const bytes = ipToBytes(address)
  if (bytes.length === 0) return '(unknown)'
  const prefixBytes = bytes.length === 4 ? 3 : 6
  return `${ipFromBytes(bytes.fill(0, prefixBytes))}/${8 * prefixBytes}`
}

/** Finds the names with the most requests in bounded memory. The counts of rare names may be too low. */
class BusiestClients {
  readonly #heading: string
  #counts = new Map<string, { requests: number; left: number }>()
  #total = 0

  constructor(heading: string) {
    this.#heading = heading
  }

  add(name: string, hasLeft: boolean): void {
    // The rarer half makes room, so that a crawler with random names cannot keep a busy client out.
    if (this.#counts.size >= maxCounted) this.#counts = new Map(this.#busiest(maxCounted / 2))

    const counts = this.#counts.getOrInsert(name, { requests: 0, left: 0 })
    counts.requests += 1
    if (hasLeft) counts.left += 1
    this.#total += 1
  }

  /** The name comes last and is not cut, because a crawler names itself at the end of its user agent. */
  format(): string {
    if (this.#total === 0) return ''
    const rows = this.#busiest(maxRows).map(([name, { requests, left }]) => {
      const share = `${Math.round((100 * requests) / this.#total)}%`
      return [String(requests), share, String(left), name]
    })
    return `\n${formatTable([['REQUESTS', 'SHARE', 'LEFT', this.#heading], ...rows])}`
  }

  #busiest(count: number) {
    const sorted = [...this.#counts].sort(([, one], [, other]) => other.requests - one.requests)
    return sorted.slice(0, count)
  }
}
