// Whether a policy admits a call. It imports nothing, because each thread of the ingress loads it.

/** Who makes a call. A stand-alone container has neither field. */
export interface CallSource {
  readonly serviceId?: string | undefined
  readonly stack?: string | undefined
}

/** Admits the tasks of a service, those of a stack or, with neither, every container. Wire names. */
export interface CallGrant {
  readonly serviceId?: string
  readonly stack?: string
  /** The only TCP and UDP port that they may call. */
  readonly port?: number
}

/** All that a restricted service accepts on one network. */
export type CallPolicy = readonly CallGrant[]

/** Whether a grant concerns a caller, on whichever port. */
export const isGrantedTo = ({ serviceId, stack }: CallGrant, caller: CallSource): boolean =>
  (serviceId === undefined || serviceId === caller.serviceId) &&
  (stack === undefined || stack === caller.stack)

/** Whether a call to a port is allowed. Without a policy, every call is. */
export const mayCall = (
  policy: CallPolicy | undefined,
  caller: CallSource,
  port: number,
): boolean =>
  policy?.some((grant) => isGrantedTo(grant, caller) && (grant.port ?? port) === port) ?? true
