/** The engine's bridge network for an overlay network. */
export interface BridgeNetwork {
  readonly overlayId: string
  readonly name: string
  /** The overlay's subnet, as CIDR. */
  readonly subnet: string
  readonly gateway: string
  /** The CIDR from which the engine gives addresses to containers that do not bring their own. */
  readonly range: string
  readonly isInternal: boolean
}

/** A network of the engine, of any driver. */
export interface EngineNetwork {
  readonly id: string
  readonly name: string
  /** Its subnets, as CIDRs of either address family. */
  readonly subnets: readonly string[]
  /** The name of its Linux bridge. Null for other drivers. */
  readonly device: string | null
  /** It belongs to a Swarm on the same engine. Its subnets are taken, but its name is not. */
  readonly isOfSwarm?: true
  /** Set if a daemon created it for an overlay network. `node` is that daemon's node id. */
  readonly overlay?: BridgeNetwork & { readonly node: string }
}

/** A running container on the bridge of an overlay network. */
export interface BridgeMember {
  readonly overlayId: string
  readonly address: string
  readonly mac: string
  readonly containerId: string
  /** Absent for a stand-alone container. */
  readonly taskId?: string
  /** The engine's id of this attachment. A restart of the container changes it. */
  readonly endpointId: string
  /** The container's ports on the bridge, if they were looked up. */
  readonly veths?: readonly string[]
  /** The ports of the container that the engine publishes on the host. */
  readonly ports: readonly { readonly protocol: string; readonly port: number }[]
}

/** The networks of a Docker engine. Every method fails with an `EngineFault`. */
export interface EngineNetworks {
  list(): Promise<readonly EngineNetwork[]>
  create(network: BridgeNetwork): Promise<EngineNetwork>
  /** Whether a running container is attached to a network. */
  isInUse(id: string): Promise<boolean>
  /**
   * Removes a network, unless running containers use it and `shouldDisconnect` is false.
   *
   * @returns Whether it is gone.
   */
  remove(id: string, options: { readonly shouldDisconnect: boolean }): Promise<boolean>
  /** Lists the containers on those of `networks` that stand for overlays, in a stable order. */
  members(networks: readonly EngineNetwork[]): Promise<readonly BridgeMember[]>
  /** Returns the main process of a container, or null if it does not run. */
  pidOf(containerId: string): Promise<number | null>
  /**
   * Calls `onChange` when a network or its members change, until unsubscribed. It is urgent if a network
   * was removed, or events may have been missed.
   */
  watch(onChange: (isUrgent: boolean) => void): () => void
}
