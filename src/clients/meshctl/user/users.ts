// `meshctl user`. A user's private key is generated here, and is never sent or printed.
import { existsSync, mkdirSync, rmdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { formatHostPort, parseHostPort } from '#mesh/base/host-port.ts'
import { generateKeys, newKeyTypes } from '#mesh/identity/key-types.ts'
import { quoteShellWord } from '#model/formats/shell-words.ts'
import type { CreatedUser } from '#model/responses/extensions.ts'
import { parseGoDuration, humanDuration } from '#model/formats/units.ts'
import type { UserRole } from '#model/cluster/user.ts'
import { saveFile } from '#platform/runtime/save-file.ts'
import { fileError, invalidValue, usageError } from '../session/command-error.ts'
import { capitalize } from '../output/format.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { firewallFindings, readFirewalls } from '../session/reachability.ts'
import { removeEach, type Session } from '../session/session.ts'

interface AddFlags {
  readonly role: UserRole
  readonly stack?: readonly string[]
  readonly expiry: string
  readonly output?: string
  readonly address?: readonly string[]
}

/** `user add`: writes the user's three PEM files, and prints how to use them. */
export async function addUser(session: Session, name: string, flags: AddFlags): Promise<void> {
  const { io, client } = session
  const seconds = Math.floor((parseGoDuration(flags.expiry, { allowDays: true }) ?? 0) / 1000)
  if (seconds < 1) throw invalidValue('--expiry', flags.expiry, 'write it as 90d or 12h')
  if ((flags.role === 'releaser') !== (flags.stack !== undefined)) {
    throw usageError(
      'only a releaser is confined to stacks, and it needs at least one',
      'use --role releaser together with --stack NAME',
    )
  }

  const directory = flags.output ?? name.replaceAll('/', '_')
  const [caPath, certPath, keyPath] = ['ca', 'cert', 'key'].map((file) =>
    join(directory, `${file}.pem`),
  ) as [string, string, string]
  const existing = [keyPath, certPath, caPath].find((path) => existsSync(path))
  if (existing !== undefined) {
    throw usageError(`${existing} already exists`, 'choose another folder with --output')
  }

  // The key is saved first, so that no certificate is issued for a key that cannot be stored.
  const { publicKey, privateKey } = generateKeys(newKeyTypes.user)
  const isNew = !existsSync(directory)
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    saveFile(keyPath, privateKey.export({ type: 'pkcs8', format: 'pem' }), 'fail')
  } catch (error) {
    throw fileError(`cannot write ${keyPath}`, error)
  }

  const { role: Role, stack: Stacks = [], address: Hosts = [] } = flags
  const request = {
    Name: name,
    Role,
    Stacks,
    PublicKeyPem: publicKey.export({ type: 'spki', format: 'pem' }),
    ValiditySeconds: seconds,
    Hosts,
  }
  const user = await client
    .call('POST /mesh/users/create', { body: request })
    .catch((error: unknown) => {
      rmSync(keyPath)
      if (isNew) rmdirSync(directory)
      throw error
    })

  saveFile(caPath, user.CaCertificatePem, 'replace', 0o666)
  saveFile(certPath, user.CertificatePem, 'replace', 0o666)
  io.out(instructions(user, directory, Hosts))
  for (const warning of user.Warnings ?? []) io.err(`warning: ${warning}\n`)
  await warnOfFirewalls(session, portOf(user.Managers))
}

const portOf = (managers: readonly string[]): number =>
  parseHostPort(managers[0] ?? '')?.port ?? 2377

/** Warns of the managers whose firewall closes the API's port. A rule that admits only the nodes closes it to users too. */
async function warnOfFirewalls(session: Session, port: number): Promise<void> {
  const managers = (await session.client.call('GET /nodes')).filter(
    ({ Spec }) => Spec.Role === 'manager',
  )
  const ports = await readFirewalls(session, managers, [`${port}/tcp`])
  for (const { what, hint } of firewallFindings(
    ports.filter(({ closedBy }) => closedBy.length > 0),
  )) {
    session.io.err(
      `warning: ${what}, to which users connect; unless a rule admits this user, ${hint}\n`,
    )
  }
}

function instructions(
  { Name, Role, ExpiresAt, Managers, Earlier }: CreatedUser,
  directory: string,
  hosts: readonly string[],
): string {
  const port = portOf(Managers)
  const addresses =
    hosts.length > 0 ? hosts.map((host) => formatHostPort({ host, port })) : Managers
  const endpoints = addresses.map((address) => `tcp://${address}`)
  const files = ['ca', 'cert', 'key'].map((file) => `${file}=${join(directory, `${file}.pem`)}`)
  // The name `meshd` is usually taken by the context of the local socket.
  const context = `meshd-${Name.replaceAll(/[^\w.-]/g, '-')}`
  const earlier = Earlier.map(
    (it) =>
      `An earlier one stays valid until ${it.ExpiresAt.slice(0, 10)}. To revoke it: meshctl user rm ${it.ID}\n`,
  )
  return `${earlier.length > 0 ? 'Renewed' : 'Added'} ${Role} ${Name}. The certificate expires on ${ExpiresAt.slice(0, 10)}.
${earlier.join('')}Give the folder ${directory} to the user, and keep no copy: it holds the private key.
To connect with meshctl or with docker:

    meshctl context create ${context} --tls-dir ${[directory, ...endpoints].map(quoteShellWord).join(' ')}
    meshctl context use ${context}

    docker context create ${context} --docker ${quoteShellWord([`host=${endpoints[0]}`, ...files].join(','))}
    docker context use ${context}
`
}

/** `user ls`: lists the users' certificates, with role and expiry. */
export async function listUsers({ io, client }: Session, flags: ListingOptions): Promise<void> {
  const users = (await client.call('GET /mesh/users')).toSorted((a, b) =>
    a.Name.localeCompare(b.Name),
  )
  const rows = users.map((user) => {
    const leftMs = Date.parse(user.ExpiresAt) - io.nowMs()
    const tableOverrides = {
      CreatedAt: capitalize(`${humanDuration(io.nowMs() - Date.parse(user.CreatedAt))} ago`),
      ExpiresAt: leftMs > 0 ? `In ${humanDuration(leftMs)}` : 'Expired',
    }
    return { fields: { ...user, Stacks: user.Stacks?.join(', ') ?? '' }, tableOverrides }
  })
  printListing(
    io,
    {
      Name: 'NAME',
      Role: 'ROLE',
      CreatedAt: 'CREATED',
      ExpiresAt: 'EXPIRES',
      ID: 'ID',
      Stacks: 'STACKS',
    },
    rows,
    flags,
  )
}

/** `user rm`: removes users, or single certificates by id, which revokes them. */
export function removeUsers(session: Session, names: readonly string[]): Promise<void> {
  return removeEach(names, session, (name) => session.client.call('DELETE /mesh/users/{}', name))
}
