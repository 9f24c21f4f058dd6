// What a round of the soak test records. The checks are pure functions of these types.

/** A request that the clients send again and again. */
export interface SiteProbe {
  readonly name: string
  /** The service that must answer. For a forbidden client, the service that must not. */
  readonly service: string
  /** The service whose task makes the call, if it is a call between services. */
  readonly caller?: string
  /** A further service without which the request fails. */
  readonly needs?: string
  readonly isForbidden?: true
  /** The service may run two tasks at once, or restarts quickly, so no action may fail the request. */
  readonly isPromised?: true
  /** The key of the value that opens this way. While the value is empty, the request must fail. */
  readonly opensWith?: string
  /** The address to dial. Default: the node's address. */
  readonly address?: string
  /** A host of the edge, or a published port. */
  readonly target: string | number
  readonly query?: string
  readonly authorization?: string
  /** The client's address is on no allow list. */
  readonly isStranger?: true
}

/** Times are milliseconds since 1970, on the clock of the test. */
export interface TimeSpan {
  readonly startMs: number
  readonly endMs: number
}

/** What a task says about itself in each response. */
export interface TaskAnswer {
  readonly service: string
  readonly task: string
  readonly version: string
  /** The content of its secret, which starts with the name of its stack. */
  readonly secret: string
  readonly lines: readonly string[]
}

/** A request and its outcome. */
export interface ProbeExchange extends TimeSpan {
  readonly probe: SiteProbe
  readonly node: string
  /** Null unless a task has answered. */
  readonly answer: TaskAnswer | null
  /** The status and the start of the body, or the error. */
  readonly outcome: string
}

/** A task's call to the service `witness`. */
export interface TaskCall {
  /** `first` or `last`. */
  readonly kind: string
  /** The name of its service, and its id. */
  readonly task: string
  /** The body of the response, or the error. */
  readonly outcome: string
}

/** A write that a database has confirmed after its fsync. */
export interface ConfirmedWrite extends TimeSpan {
  readonly service: string
  readonly id: number
  readonly task: string
}

/** A command's attempt to set a value, such as `role n2` to `worker`. */
export interface Intent extends TimeSpan {
  readonly key: string
  /** Null if the command may lead to any value. */
  readonly value: string | null
  /** A command that has failed may still take effect. */
  readonly isAccepted: boolean
}

/** The events of one round. */
export interface RoundHistory {
  /** The names of the round's faults. */
  readonly faults: readonly string[]
  readonly exchanges: ProbeExchange[]
  readonly taskCalls: TaskCall[]
  readonly writes: ConfirmedWrite[]
  /** Confirmed writes, also of earlier rounds, that a later request did not find. */
  readonly missingWrites: ConfirmedWrite[]
  /** The times whose writes the operator has given up by a restore. */
  readonly restores: (TimeSpan & { readonly service: string })[]
  readonly intents: Intent[]
  /** The first two words of each meshctl command, and its exit code. */
  readonly commands: { readonly name: string; readonly code: number }[]
  /** The services and nodes that the operator has taken out of service. */
  readonly interrupted: Set<string>
  /** Processes that have ended or logged a bug, although no fault was aimed at them. */
  readonly crashes: string[]
  /** Broken versions whose deploy has ended with exit code 0. */
  readonly acceptedBrokenVersions: string[]
  /** Commands that must succeed in the end, and never did. */
  readonly stuckCommands: string[]
  /** Managers without which the other two could not write. */
  readonly indispensable: string[]
  /** The nodes whose engine the operator has restarted, because it had kept a host port. */
  readonly keptPortRestarts: string[]
}

export const emptyHistory = (faults: readonly string[] = []): RoundHistory => ({
  faults,
  exchanges: [],
  taskCalls: [],
  writes: [],
  missingWrites: [],
  restores: [],
  intents: [],
  commands: [],
  interrupted: new Set(),
  crashes: [],
  acceptedBrokenVersions: [],
  stuckCommands: [],
  indispensable: [],
  keptPortRestarts: [],
})

/** A node as the API lists it. */
export interface ListedNode {
  readonly name: string
  readonly state: string
  readonly role: string
  readonly availability: string
  readonly isReachable: boolean
}

/** A service as the API lists it. */
export interface ListedService {
  readonly name: string
  readonly version: string
  readonly desiredTasks: number
  readonly isStopped: boolean
  /** The tasks that run or are meant to. */
  readonly tasks: readonly { readonly id: string; readonly node: string; readonly state: string }[]
}

/** What is on a machine, seen without meshd. */
export interface MachineContents {
  readonly name: string
  readonly containers: readonly {
    readonly name: string
    readonly task: string
    readonly service: string
    readonly state: string
  }[]
  /** The bridges and TAP devices of overlay networks. */
  readonly devices: readonly string[]
  /** Files that only a running move, restore or backup needs. */
  readonly temporaryFiles: readonly string[]
}

/** The cluster at one time after the faults have ended. */
export interface HealedState {
  readonly nodes: readonly ListedNode[]
  readonly services: readonly ListedService[]
  /** The nodes and services that every round must end with, and that the API does not list. */
  readonly missing: readonly string[]
  readonly networkIds: readonly string[]
  readonly machines: readonly MachineContents[]
  /** The present values for the keys of intents. An absent key has the empty value. */
  readonly values: Readonly<Record<string, string>>
  /** Updates, moves, backups and rotations that have not ended. */
  readonly operations: readonly string[]
  /** Each probe, sent through each node. */
  readonly exchanges: readonly ProbeExchange[]
  /** The HTTP routes of services in their order, each as JSON. Absent if they were not read. */
  readonly routes?: {
    readonly fresh: readonly string[]
    readonly byNode: Readonly<Record<string, readonly string[]>>
  }
  /** Null if `doctor` was not asked. */
  readonly findings: readonly { readonly isError: boolean; readonly text: string }[] | null
}
