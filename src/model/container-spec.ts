/** Docker's ContainerSpec, which describes the container of a task. Durations are nanoseconds. */
export interface ContainerSpec extends ContainerSettings {
  readonly Image: string
  readonly Command?: readonly string[]
  readonly Args?: readonly string[]
  /** Environment variables, each as `NAME=value` or as `NAME` alone. */
  readonly Env?: readonly string[]
  readonly Labels?: Readonly<Record<string, string>>
  readonly StopSignal?: string
  readonly StopGracePeriod?: number
  readonly PullOptions?: PullOptions
}

/**
 * Registry credentials. Swarm stores them in the spec, so they reach the nodes that run its tasks.
 */
export interface PullOptions {
  /** The value of the `X-Registry-Auth` header. It must not appear in API responses or logs. */
  readonly RegistryAuth?: string
}

/** The container options other than the image, command, environment and stop behaviour. */
export interface ContainerSettings {
  readonly Hostname?: string
  readonly Dir?: string
  readonly User?: string
  readonly Groups?: readonly string[]
  readonly Privileges?: Privileges
  readonly TTY?: boolean
  readonly OpenStdin?: boolean
  readonly ReadOnly?: boolean
  readonly Mounts?: readonly Mount[]
  readonly Healthcheck?: Healthcheck
  /** Further lines for the container's /etc/hosts: `IP name [name …]`. */
  readonly Hosts?: readonly string[]
  readonly DNSConfig?: DnsConfig
  readonly Init?: boolean
  readonly Sysctls?: Readonly<Record<string, string>>
  readonly CapabilityAdd?: readonly string[]
  readonly CapabilityDrop?: readonly string[]
  readonly Ulimits?: readonly Ulimit[]
  readonly OomScoreAdj?: number
  /** The isolation technology: `default`, or a value that only Windows has. */
  readonly Isolation?: string
  readonly Secrets?: readonly SecretReference[]
  readonly Configs?: readonly ConfigReference[]
}

/** The file in which a container receives a secret or config. */
export interface FileTarget {
  /**
   * The file's path: absolute, or relative to `/run/secrets` for a secret and to `/` for a config.
   */
  readonly Name: string
  /**
   * The file's owner and group, as decimal numbers. The API has no defaults; Docker's CLI sends
   * `0`, `0` and mode 0o444.
   */
  readonly UID?: string
  readonly GID?: string
  readonly Mode?: number
}

/** Gives a container one version of a secret. */
export interface SecretReference {
  readonly SecretID: string
  readonly SecretName: string
  readonly File: FileTarget
}

/** Gives a container one version of a config. */
export interface ConfigReference {
  readonly ConfigID: string
  readonly ConfigName: string
  readonly File?: FileTarget
  /** Set in place of `File` for a Windows credential spec, which Linux nodes ignore. */
  readonly Runtime?: object
}

/** A bind mount, volume or tmpfs of a container. */
export interface Mount {
  readonly Type?: 'bind' | 'volume' | 'tmpfs' | 'npipe'
  /** A path on the node or a volume name. Empty for an anonymous volume and for tmpfs. */
  readonly Source?: string
  readonly Target: string
  readonly ReadOnly?: boolean
  readonly Consistency?: string
  readonly BindOptions?: {
    readonly Propagation?: string
    readonly NonRecursive?: boolean
    readonly CreateMountpoint?: boolean
    readonly ReadOnlyNonRecursive?: boolean
    readonly ReadOnlyForceRecursive?: boolean
  }
  readonly VolumeOptions?: {
    readonly NoCopy?: boolean
    readonly Labels?: Readonly<Record<string, string>>
    readonly DriverConfig?: Driver
    readonly Subpath?: string
  }
  readonly TmpfsOptions?: {
    readonly SizeBytes?: number
    readonly Mode?: number
    readonly Options?: readonly (readonly string[])[]
  }
}

/** Whether a mount is a tmpfs with the option `uid` or `gid`. */
export const hasTmpfsOwner = ({ TmpfsOptions }: Mount): boolean =>
  TmpfsOptions?.Options?.some(([name]) => name === 'uid' || name === 'gid') === true

/** A volume driver or log driver with its options. */
export interface Driver {
  readonly Name?: string
  readonly Options?: Readonly<Record<string, string>>
}

/**
 * A health check. Empty fields inherit from the image, and a `Test` of `NONE` disables the check.
 */
export interface Healthcheck {
  readonly Test?: readonly string[]
  readonly Interval?: number
  readonly Timeout?: number
  readonly StartPeriod?: number
  readonly StartInterval?: number
  readonly Retries?: number
}

/** The contents of the container's /etc/resolv.conf. */
export interface DnsConfig {
  readonly Nameservers?: readonly string[]
  readonly Search?: readonly string[]
  readonly Options?: readonly string[]
}

/** A resource limit such as `nofile`; see setrlimit(2). */
export interface Ulimit {
  readonly Name: string
  readonly Soft?: number
  readonly Hard?: number
}

/** The security options of a container. */
export interface Privileges {
  /** The managed service account of a Windows container. It is stored and otherwise ignored. */
  readonly CredentialSpec?: {
    readonly Config?: string
    readonly File?: string
    readonly Registry?: string
  }
  readonly NoNewPrivileges?: boolean
  readonly Seccomp?: {
    readonly Mode?: 'default' | 'unconfined' | 'custom'
    /** The profile as Base64-encoded JSON. */
    readonly Profile?: string
  }
  readonly AppArmor?: { readonly Mode?: 'default' | 'disabled' }
  readonly SELinuxContext?: {
    readonly Disable?: boolean
    readonly User?: string
    readonly Role?: string
    readonly Type?: string
    readonly Level?: string
  }
}
