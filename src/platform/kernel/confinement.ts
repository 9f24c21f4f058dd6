// What the launcher of the ingress tells the process that it has confined.

/** The protections that `/proc` does not show. All field names are wire names. */
export interface Confinement {
  /** The version of Landlock's ABI. 0: the kernel has none. */
  readonly landlock: number
  /** The process has meshd's own seccomp filter. */
  readonly hasFilter: boolean
  /** Why the process is still root, with a remedy. */
  readonly error?: string
}

/** The environment variable that holds a `Confinement` as JSON. */
export const confinementVariable = 'MESH_CONFINEMENT'

/** Returns the confinement of this process, or null if no launcher has started it. */
export function ownConfinement(): Confinement | null {
  return JSON.parse(process.env[confinementVariable] ?? 'null') as Confinement | null
}
