import { execFileSync } from 'node:child_process'
import type { Lan, LanHost } from './namespaces.ts'

/** A home router between one host and its LAN. It masquerades, and drops every new connection from outside. */
export class NatRouter {
  readonly #router: LanHost

  /**
   * Moves a host behind a new router, which takes over its switch port. It needs `nft` and `conntrack`.
   *
   * @param number - That of the host. The first has number 1.
   * @param addresses - `inside` is the host's new address, in a /24 whose first address the router gets.
   *   `outside` is the router's, in the /24 of the LAN.
   */
  constructor(lan: Lan, number: number, { inside, outside }: Record<'inside' | 'outside', string>) {
    const host = lan.hosts[number - 1] as LanHost
    const port = `port${number + 1}`
    const gateway = inside.replace(/\d+$/, '1')
    this.#router = lan.addNamespace(`${host.name}-router`)
    run(
      lan.wire,
      `ip link set ${port} netns ${this.#router.name}
       ip link add ${port} master br0 up type veth peer name wan netns ${this.#router.name}`,
    )
    run(
      this.#router,
      `ip addr add ${gateway}/24 dev ${port}; ip link set ${port} up; ip link set wan up
       echo 1 >/proc/sys/net/ipv4/ip_forward
       nft 'table ip router {
         chain post { type nat hook postrouting priority 100; oifname wan masquerade; }
         chain pre { type filter hook prerouting priority 0; iifname wan ct state new,invalid drop; }
       }'`,
    )
    this.setPublicAddress(outside)
    run(
      host,
      `ip -4 addr flush dev eth0; ip addr add ${inside}/24 dev eth0; ip route replace default via ${gateway}`,
    )
  }

  /** Replaces the router's address on the LAN, as a provider does. Its connections end without a word. */
  setPublicAddress(address: string): void {
    run(this.#router, `ip -4 addr flush dev wan; ip addr add ${address}/24 dev wan`)
  }

  /** Forgets all connections, as a router does when it restarts. */
  flush(): void {
    run(this.#router, 'conntrack -F')
  }
}

function run({ prefix }: LanHost, script: string): void {
  const [file, ...args] = [...prefix, 'sh', '-ec', script]
  execFileSync(file, args, { stdio: ['ignore', 'ignore', 'pipe'], timeout: 10_000 })
}
