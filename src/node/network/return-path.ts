// The return path of connections that the ingress opens from a client's address. A task sends its
// replies to that address, and the host would forward them. These rules deliver them to the
// ingress's socket instead (Linux: Documentation/networking/tproxy.rst).
import { transparentMark } from '#wire/tables/route-table.ts'
import { Firewall } from './firewall.ts'
import type { RunCommand } from './host-command.ts'
import type { NftChain, NftTable } from './nft-script.ts'

const tableName = 'ip mesh_return'
const mark = `0x${transparentMark.toString(16)}`
const routingTable = 7946

/**
 * Builds the nftables table that marks a task's replies to the ingress. The connection carries the
 * mark from the ingress's packets to the task's.
 */
const buildTable = (unmarkedUid?: number): NftTable => ({
  sets: {},
  chains: {
    ...(unmarkedUid !== undefined && { mark_sockets: markSockets(unmarkedUid) }),
    output: {
      hook: 'type filter hook output priority -150',
      rules: [`meta mark ${mark} ct mark set ${mark}`],
    },
    prerouting: {
      hook: 'type filter hook prerouting priority -150',
      rules: [
        // The kernel forgets a quiet UDP flow sooner than the ingress does, and its task may send first.
        `meta l4proto udp ct state new ${ownSocket(unmarkedUid)} ct mark set ${mark}`,
        `ct mark ${mark} meta mark set ${mark}`,
      ],
    },
  },
})

/** Matches a packet for a socket that the ingress has bound to a client's address. */
const ownSocket = (unmarkedUid?: number): string =>
  unmarkedUid === undefined ? `socket mark ${mark}` : 'socket transparent 1'

/**
 * Builds the chain that marks the packets of the ingress's transparent sockets, in place of
 * SO_MARK. The kernel routes a packet again after this hook has marked it.
 */
const markSockets = (uid: number): NftChain => ({
  hook: 'type route hook output priority -155',
  rules: [
    `meta skuid ${uid} socket transparent 1 meta mark set ${mark}`,
    // A closed socket has no user, but still sends.
    `ct direction original ct mark ${mark} meta mark set ${mark}`,
  ],
})

/**
 * The policy rules and the route that deliver marked packets to local sockets, as `ip rule show`
 * and `ip route show` print them. The first rule routes the ingress's own packets normally, and
 * also the reverse path check if `src_valid_mark` is set.
 */
const routing = [
  { kind: 'rule', preference: 79, text: `from all fwmark ${mark} iif lo lookup main` },
  { kind: 'rule', preference: 80, text: `from all fwmark ${mark} lookup ${routingTable}` },
  // A task on the host's network is dialled at this address, from which no packet may leave the host.
  { kind: 'rule', preference: 80, text: `from 127.0.0.1 to 240.0.0.0/4 lookup ${routingTable}` },
  { kind: 'route', text: `local default dev lo table ${routingTable}` },
] as const

type RoutingEntry = (typeof routing)[number]

/**
 * Returns the `ip` command that adds or deletes a rule or a route. systemd-networkd deletes foreign
 * rules and routes, except those with `protocol kernel`.
 */
const commandFor = (verb: 'add' | 'delete', entry: RoutingEntry): string =>
  `${entry.kind} ${verb} ${entry.text} protocol kernel${entry.kind === 'rule' ? ` pref ${entry.preference}` : ''}\n`

/**
 * Installs, repairs and removes the rules that deliver a task's replies to the ingress when it has
 * dialled from a client's address. Calls must not overlap.
 */
export class ReturnPath {
  readonly #run: RunCommand
  readonly #firewall: Firewall
  readonly #table: NftTable

  /** @param unmarkedUid - The user of an ingress that the kernel does not allow to mark its sockets. */
  constructor(run: RunCommand, unmarkedUid?: number) {
    this.#table = buildTable(unmarkedUid)
    this.#run = run
    this.#firewall = new Firewall(run)
  }

  /**
   * Adds the routes and rules of the return path that are missing.
   *
   * @throws Error with the message of `nft` or `ip`.
   */
  async ensure(): Promise<void> {
    const present = await this.#listRouting()
    await this.#change(
      'add',
      routing.filter((entry) => !present.includes(entry)),
    )
    this.#firewall.verify()
    await this.#firewall.apply({ [tableName]: this.#table })
  }

  /**
   * Whether this daemon or an earlier daemon has installed the return path.
   *
   * @throws Error with the message of `ip`.
   */
  async exists(): Promise<boolean> {
    return (await this.#listRouting()).length > 0
  }

  /**
   * Removes the routes and rules of the return path.
   *
   * @throws Error with the message of `nft` or `ip`.
   */
  async remove(): Promise<void> {
    await this.#firewall.apply({ [tableName]: null })
    await this.#change('delete', await this.#listRouting())
  }

  async #listRouting(): Promise<RoutingEntry[]> {
    // Listing a table that does not exist is an error, so all are listed.
    const script = 'rule show\nroute show table all type local dev lo\n'
    const { output, error } = await this.#run('ip', ['-4', '-batch', '-'], script)
    if (error !== null) throw new Error(error)
    // The listing omits what the filter fixes.
    return routing.filter(({ text }) => output.includes(text.replace(' dev lo', '')))
  }

  async #change(verb: 'add' | 'delete', entries: readonly RoutingEntry[]): Promise<void> {
    if (entries.length === 0) return
    const script = entries.map((entry) => commandFor(verb, entry)).join('')
    const { error } = await this.#run('ip', ['-4', '-batch', '-'], script)
    if (error !== null) throw new Error(error)
  }
}
