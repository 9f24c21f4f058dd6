import type { NetworkCreateOptions, NetworkInspectInfo } from 'dockerode'
import { SerialQueue } from '#mesh/base/fifo.ts'
import type { Task } from '#model/docker.ts'
import { isSwarmNetwork, overlayLabel } from '#model/network.ts'
import { engineFault } from '../engine-fault.ts'
import { attachmentsIn, type NetworkAttachment } from './attachments.ts'
import type { DockerCalls } from './calls.ts'

/**
 * The engine's instances of networks with scope `swarm` and a node-local driver, such as macvlan. As
 * in Swarm, one exists from the first container that joins it until the last is removed.
 */
export class ScopedNetworks {
  readonly #calls: DockerCalls
  /** Operations run one at a time, because engines before 25 may create one name twice. */
  readonly #queue = new SerialQueue()

  constructor(calls: DockerCalls) {
    this.#calls = calls
  }

  /**
   * Creates the networks that the engine lacks, and replaces those of a removed namesake.
   *
   * @throws MeshError `engine/refused` if the engine has a network of its own with such a name.
   */
  async ensure(networks: NonNullable<Task['LocalNetworks']>): Promise<void> {
    for (const { ID, Spec } of networks) {
      await this.#queue.run(async () => {
        const existing = await this.#find(Spec.Name)
        if (existing !== undefined && isSwarmNetwork(existing)) {
          throw engineFault('engine/refused', `the Swarm still has a network named ${Spec.Name}`)
        }
        // The engine allows no labels on a network that takes its configuration from another.
        const source = Spec.ConfigFrom?.Network ?? ''
        const owner = existing?.Labels?.[overlayLabel]
        const isCurrent = source === '' ? owner === ID : existing?.ConfigFrom?.Network === source
        if (isCurrent) return

        if (existing !== undefined && owner === undefined) {
          throw engineFault('engine/refused', `the engine has another network named ${Spec.Name}`)
        }
        if (existing !== undefined) await this.#remove(existing)
        const Labels = source === '' ? { ...Spec.Labels, [overlayLabel]: ID } : {}
        const options = { ...Spec, Labels, CheckDuplicate: true } as unknown as NetworkCreateOptions
        await this.#calls.run(() => this.#calls.docker.createNetwork(options))
      })
    }
  }

  /** Removes those networks of a removed container that no other container uses. It never rejects. */
  async release(attachments: readonly NetworkAttachment[]): Promise<void> {
    for (const { network: name, isScoped } of attachments) {
      if (isScoped !== true) continue
      const removal = this.#queue.run(async () => {
        const existing = await this.#find(name)
        if (existing === undefined || isSwarmNetwork(existing)) return
        // The engine would remove a network for which a created container still waits.
        const all = await this.#calls.listContainers({ all: true })
        const isWanted = all.some(
          ({ State, Labels }) =>
            State !== 'exited' && attachmentsIn(Labels).some(({ network }) => network === name),
        )
        if (!isWanted) await this.#remove(existing)
      })
      // A stand-alone container may use it. The next task's removal tries again.
      await removal.catch(() => {})
    }
  }

  async #find(name: string): Promise<NetworkInspectInfo | undefined> {
    const all = await this.#calls.listNetworks()
    return all.find(({ Name }) => Name === name)
  }

  async #remove({ Id }: NetworkInspectInfo): Promise<void> {
    await this.#calls.find(() => this.#calls.docker.getNetwork(Id).remove())
  }
}
