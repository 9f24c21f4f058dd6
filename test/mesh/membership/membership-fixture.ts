import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { Membership } from '#mesh/membership/membership.ts'
import type {
  MembershipEffect,
  MembershipInput,
  MessageBody,
  MemberStatement,
  MemberUpdate,
  SwimMessage,
} from '#mesh/membership/message.ts'
import { lanDefaults, type MembershipOptions } from '#mesh/membership/options.ts'
import { statementText, type MemberSigner } from '#mesh/membership/signatures.ts'
import type { Member, MemberMeta } from '#mesh/membership/types.ts'
import { textSigner } from '#mesh/node/gossip/membership-driver.ts'
import { swimSizes } from '#mesh/wire/swim-message.ts'
import { fakeRecordSigner } from '#test/support/fakes/record-signer.ts'

/** Returns the node id for a short name. */
export const idOf = (name: string): NodeId => nodeId(name.padEnd(25, '0'))
/** Returns metadata whose addresses use the name as the host. */
export const metaOf = (name: string): MemberMeta => ({
  name,
  gossipAddress: `${name}:7946`,
  controlAddress: `${name}:2377`,
  dataPathAddress: `${name}:4789`,
})
/** Returns the signer of a member. */
export const signerOf = (name: string): MemberSigner => textSigner(fakeRecordSigner(idOf(name)))

/** Builds a statement of the member `name`, which `signer` signs. */
export function statementOf(
  name: string,
  fields: Partial<MemberStatement> & { readonly incarnation: number },
  signer = name,
): MemberStatement {
  const stated = { kind: 'alive', node: idOf(name), meta: metaOf(name), ...fields } as const
  return { ...stated, signature: signerOf(signer).sign(statementText(stated)) }
}

/** Builds an alive update. */
export const aliveOf = (name: string, incarnation: number): MemberStatement =>
  statementOf(name, { incarnation })

/** Builds a suspect update. */
export const suspectOf = (name: string, incarnation: number, by: string): MemberUpdate => ({
  kind: 'suspect',
  node: idOf(name),
  incarnation,
  by: idOf(by),
})

/** Steps one `Membership` by hand. Its node is `a`, with incarnation 100. */
export class MembershipHarness {
  readonly membership: Membership
  nowMs = 1000
  readonly effects: MembershipEffect[] = []
  #pendingPings: SwimMessage[] = []

  constructor(
    options: Partial<MembershipOptions> = {},
    relayFor: () => NodeId | null = () => null,
  ) {
    this.membership = new Membership({
      relayFor,
      self: idOf('a'),
      meta: metaOf('a'),
      incarnation: 100,
      maxIncarnation: () => this.nowMs + 2 ** 50,
      random: new SeededRandom(7),
      signer: signerOf('a'),
      sizes: swimSizes,
      options: { ...lanDefaults, ...options },
    })
  }

  step(input: MembershipInput): MembershipEffect[] {
    const effects = this.membership.step(input, this.nowMs)
    this.effects.push(...effects)
    this.#pendingPings.push(...sentIn(effects).filter(({ kind }) => kind === 'ping'))
    return effects
  }

  join(...names: string[]): void {
    this.step({
      kind: 'join',
      seeds: names.map((name) => ({ id: idOf(name), meta: metaOf(name) })),
    })
  }

  /**
   * Advances time in ticks of 25 ms. Pings to the members in `acking` are acked before the next
   * tick.
   */
  advance(ms: number, acking: readonly string[] = []): void {
    for (let passed = 0; passed < ms; passed += 25) {
      const pings = this.#pendingPings
      this.#pendingPings = []
      for (const ping of pings) {
        const name = acking.find((name) => ping.kind === 'ping' && ping.target === idOf(name))
        if (name === undefined || ping.kind !== 'ping') continue
        this.receive(name, { kind: 'ack', seq: ping.seq, subject: idOf(name) })
      }
      this.nowMs += 25
      this.step({ kind: 'tick' })
    }
  }

  /** Delivers a UDP message from the member `name`, with its statement. */
  receive(
    name: string,
    body: MessageBody,
    updates: readonly MemberUpdate[] = [],
    incarnation = 1,
  ): MembershipEffect[] {
    const sender = { id: idOf(name), incarnation, health: 0 }
    const all = [aliveOf(name, incarnation), ...updates]
    const message: SwimMessage = { ...body, sender, updates: all }
    return this.step({ kind: 'packet', from: `${name}:7946`, message })
  }

  get(name: string): Member | undefined {
    return this.membership.members().find(({ id }) => id === idOf(name))
  }

  state(name: string): string {
    return this.get(name)?.state ?? 'unknown'
  }
}

/** Returns the UDP messages among `effects`, each with its destination. */
export function sentIn(
  effects: readonly MembershipEffect[],
): (SwimMessage & { readonly to: string })[] {
  return effects.flatMap((effect) =>
    effect.kind === 'send' ? [{ ...effect.message, to: effect.to }] : [],
  )
}
