// How the daemon starts an ingress process. Both are of the same build. The launcher loads this file,
// so it has no schemas.

/**
 * How the launcher is to confine an ingress process. It is the launcher's first argument, as JSON.
 */
export interface LaunchPlan {
  readonly user: { readonly uid: number; readonly gid: number }
  /** The daemon's data directory, as an absolute path. */
  readonly dataDir: string
  /** A folder of that user for Node's compile cache. Null: it has none. */
  readonly cacheDir: string | null
  /** A folder with the daemon's copies of the files for name lookups. */
  readonly nameCopiesDir?: string | null
  /** Whether the ingress may use io_uring. */
  readonly usesRings: boolean
  /** The most worker threads that the ingress starts. Default: one for each core. */
  readonly workers?: number
}

/** The unix socket of an ingress process on which the descriptors of its activation arrive. */
export const descriptorChannelFd = 3
