// Reads the errors in the records and responses of nodes. Such an error is data: it is shown as a
// quotation, and it can at most select one of the remedies in `remedies.ts`.
import { asData, formatCause, quote, selectRemedy, type Cause } from '#mesh/base/mesh-error.ts'
import { explainVersion, programNeeds, type ProgramNeed } from './backup/programs.ts'
import { adaptHint } from './host-traits.ts'
import { dnsPort } from './network.ts'
import { bindRemedies, dataRemedies, hostRemedies, volumeRemedies } from './remedies.ts'

/**
 * Every non-empty subset of the packages that overlay networks need, each as the arguments of an
 * install command.
 */
const networkPackages = ['nftables', 'conntrack', 'iproute2'].reduce<string[]>(
  (sets, name) => [...sets, name, ...sets.map((set) => `${set} ${name}`)],
  [],
)

/** Lists the forms in which a node may report a remedy: as it is, and adapted to its host. */
const formsOf = (hint: string): string[] => [
  ...new Set([hint, adaptHint(hint, ['container', 'dnf'])]),
]

const knownHostRemedies = [
  ...Object.values(hostRemedies),
  ...Object.values(bindRemedies),
  ...networkPackages.map((packages) => `apt install ${packages}`),
  ...['docker', 'podman', 'snap.docker.dockerd'].map((unit) => `systemctl start ${unit}.service`),
  `find it with ss -tulpn sport = ${dnsPort}, and stop it`,
].flatMap(formsOf)

/** All remedies for backups, restores and moves that name no volume. */
export const knownDataRemedies: readonly string[] = [
  ...Object.values(dataRemedies),
  ...['rsync', 'findutils', 'coreutils'].map((name) => `apt install ${name}`),
  'apt-get install openssh-client',
  ...Object.entries(programNeeds).flatMap(([need, { program }]) => [
    `apt-get install ${program}`,
    `install ${program} again`,
    explainVersion(need as ProgramNeed, '0')?.hint ?? '',
  ]),
].flatMap(formsOf)

function read(error: string, known: readonly string[], fallback: string): Required<Cause> {
  const { why, hint } = selectRemedy(error, known)
  return { why: quote(asData(why)), hint: hint ?? fallback }
}

/**
 * Reads an error that a node reports about its engine, networks, ports or ingress. Use it as
 * `{ what: 'overlay networks are not available', ...readHostError(error, 'read its log') }`.
 *
 * @returns `why`, the error as a quotation on one line, and `hint`, the entry of the list that the
 *   error selects, or else `fallback`.
 */
export const readHostError = (error: string, fallback = ''): Required<Cause> =>
  read(error, knownHostRemedies, fallback)

/**
 * Formats an error that a node reports about its host as one string: the quotation, and the remedy
 * that it selects.
 */
export const showHostError = (error: string): string => formatCause(readHostError(error))

/** Returns a path that a node reports. It is quoted if it could be read as words of the sentence. */
export const showPath = (path: string): string =>
  /^[\w/.@+-]+$/.test(path) ? path : quote(asData(path))

/** Returns a node's warning about a port. Most are plain states, and only an error with a remedy is quoted. */
export const showPortWarning = (warning: string): string =>
  asData(warning) === warning ? warning : showHostError(warning)

/**
 * Reads the error of a backup, a restore, a move or one of their programs, as `readHostError` does.
 *
 * @param named - Further remedies, with names from the catalog, such as those of `volumeRemedies`.
 */
export function readDataError(
  error: string,
  fallback = '',
  named: readonly string[] = [],
): Required<Cause> {
  return read(error, [...knownDataRemedies, ...named], fallback)
}

/** Reads the error of a move or a restore of these volumes, as `readDataError` does. */
export function readVolumeError(
  error: string,
  volumes: readonly string[],
  fallback = '',
): Required<Cause> {
  const named = volumes.flatMap((name) => Object.values(volumeRemedies(name)))
  return readDataError(error, fallback, named)
}
