// Users of the API: remote clients with a certificate and a role. Workers never receive them.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { getBody, typedBody } from '../catalog-object.ts'
import { formatGoDuration } from '../formats/units.ts'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly user: User
    readonly 'user-ca': UserCa
  }
}

/**
 * The roles of API users, from the least to the most privileged. From `reader` on, each role includes
 * the roles before it. A releaser has its own list of routes, and is confined to its stacks.
 */
export const userRoles = ['releaser', 'reader', 'deployer', 'admin'] as const
export type UserRole = (typeof userRoles)[number]

/**
 * The body of a catalog object of the kind `user`: one certificate. A renewed user has several,
 * with the same name, role and stacks. Times are RFC 3339.
 */
export interface User {
  readonly Name: string
  readonly Role: UserRole
  /** The stacks of a releaser, sorted. Other roles have none. */
  readonly Stacks?: readonly string[]
  /** The SHA-256 fingerprint of the certificate. */
  readonly Fingerprint: string
  readonly CreatedAt: string
  readonly ExpiresAt: string
}

/**
 * The CA of users and of the managers' API certificates. It is separate from the nodes' CA, so that
 * a user's certificate is worthless on other ports, and survives a rotation of that CA.
 */
export interface UserCa {
  readonly CertificatePem: string
  readonly KeyPem: string
  /** Further names and addresses by which users reach the managers. */
  readonly Hosts: readonly string[]
}

/** The catalog object that holds the `UserCa`. It is created with the first user. */
export const userCaRef = { kind: 'user-ca', id: 'default' } as const

/** Returns the body of a `user` object. */
export const userBody = (object: StoredObject): User => typedBody('user', object)

/** Lists the certificate of each user that expires last. */
export const latestUsersOf = (catalog: CatalogReader): User[] => [
  ...new Map(
    catalog
      .list('user')
      .map(userBody)
      .toSorted((a, b) => Date.parse(a.ExpiresAt) - Date.parse(b.ExpiresAt))
      .map((user) => [user.Name, user]),
  ).values(),
]

/** Returns for how long a certificate was issued. */
export const lifetimeMsOf = ({ CreatedAt, ExpiresAt }: User): number =>
  Date.parse(ExpiresAt) - Date.parse(CreatedAt)

/** Returns the flags of `user add` that say what a user may do, such as `--role releaser --stack shop`. */
export const roleFlagsOf = ({ Role, Stacks = [] }: Pick<User, 'Role' | 'Stacks'>): string =>
  [`--role ${Role}`, ...Stacks.map((stack) => `--stack ${stack}`)].join(' ')

/** Returns the command that gives a user a further certificate with the same lifetime. */
export function renewalCommand(user: User): string {
  const minutes = Math.max(1, Math.round(lifetimeMsOf(user) / 60_000))
  const expiry = minutes % 1440 === 0 ? `${minutes / 1440}d` : formatGoDuration(minutes * 60_000)
  const flag = expiry === '365d' ? '' : ` --expiry ${expiry}`
  return `meshctl user add ${user.Name} ${roleFlagsOf(user)}${flag} -o NEW_FOLDER`
}

/** Returns the CA of users. It is undefined without users, and on a worker. */
export const userCaOf = (catalog: CatalogReader): UserCa | undefined =>
  getBody(catalog, userCaRef.kind, userCaRef.id)

/** One request in the audit log of a node. */
export interface AuditEntry {
  readonly ID: string
  /** When the request arrived, RFC 3339 in UTC. */
  readonly Time: string
  /** A user's name, `(socket)` for the local socket, or `(node ID)`. */
  readonly User: string
  /** The user's IP address. */
  readonly Address?: string
  readonly Method: string
  readonly Path: string
  /**
   * The HTTP status of the response. Absent while the request runs, if it got no response, and for
   * a connection upgrade.
   */
  readonly Status?: number
  /** The first changes to the catalog, such as `create service web`. */
  readonly Changes?: readonly string[]
}
