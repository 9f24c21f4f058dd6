// The `secret` and `config` commands. Data comes from a file or standard input, never from an argument.
import { createReadStream } from 'node:fs'
import type { ApiData } from '#model/responses/objects.ts'
import { maxDataBytes, type DataKind } from '#model/secrets/data-object.ts'
import { humanDuration } from '#model/formats/units.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { CommandError, exitCodes, fileError, usageError } from '../session/command-error.ts'
import { parsePairs } from '../flags/value-parsers.ts'
import { capitalize, labelLines } from '../output/format.ts'
import { printListing, printObjects, type ListingOptions } from '../output/listing.ts'
import {
  forEachItem,
  inspectEach,
  parseFilterFlags,
  removeEach,
  type Session,
} from '../session/session.ts'
import { converge } from '../rollout/converge.ts'
import { waitOptions, type WaitFlags } from '../rollout/wait.ts'

/** A session that also says whether its command is about secrets or configs. */
export interface DataSession extends Session {
  readonly kind: DataKind
}

/**
 * `secret create` and `config create`: creates the object from a file or standard input, and prints
 * its id.
 */
export async function createData(
  session: DataSession,
  name: string,
  file: string,
  flags: { readonly label?: readonly string[]; readonly templateDriver?: string },
): Promise<void> {
  const { ID } = await session.client.call(`POST /${session.kind}s/create`, {
    body: {
      Name: name,
      Labels: parsePairs('--label', flags.label ?? []),
      Data: await readData(session, file),
      ...(flags.templateDriver && { Templating: { Name: flags.templateDriver } }),
    },
  })
  session.io.out(`${ID}\n`)
}

/** Returns the content of a file, or of standard input for `-`, as Base64. */
async function readData({ io, kind }: DataSession, file: string): Promise<string> {
  const source = file === '-' ? 'standard input' : file
  const data = await readAtMost(
    file === '-' ? io.input() : createReadStream(file),
    maxDataBytes[kind],
  ).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') {
      throw fileError(`cannot read ${source}`, error)
    }
    // The argument may be the secret itself, so the error does not repeat it.
    const hint = 'name a file, or pipe the value into the command and name - as the file'
    throw usageError(`cannot read the ${kind}: its last argument is no existing file`, hint)
  })
  if (data !== null && data.length > 0) return data.toString('base64')
  throw new CommandError(exitCodes.error, {
    what: `${source} is ${data === null ? 'too large' : 'empty'}`,
    why: `${kind} data must be larger than 0 and less than ${maxDataBytes[kind] + 1} bytes`,
  })
}

/**
 * `secret rotate` and `config rotate`: stores new data as the next version, which updates the
 * services that use it. It waits for every updated service except jobs, also after one has failed.
 *
 * @throws CommandError if a service could not be updated, or did not converge.
 */
export async function rotateData(
  session: DataSession,
  name: string,
  file: string,
  flags: WaitFlags & { readonly dryRun?: boolean },
): Promise<void> {
  const { client, io, kind } = session
  const options = waitOptions(flags)
  const isDryRun = flags.dryRun === true

  const { Spec } = await client.call(`GET /${kind}s/{}`, name)
  const spec = { ...Spec, Data: await readData(session, file) }
  const result = await client.call(`POST /mesh/${kind}s/put`, {
    body: { Spec: spec, DryRun: isDryRun },
  })

  const { Name, Revision, Services, Errors } = result
  const rotatedText = isDryRun ? 'would get' : 'has'
  const state = result.Outcome === 'rotated' ? rotatedText : 'is unchanged at'
  io.out(`${kind} ${Name} ${state} version ${Revision}\n`)
  const verb = isDryRun ? 'would update' : 'updating'
  for (const service of Services) io.out(`${verb} service ${service}\n`)
  for (const warning of result.Warnings ?? []) io.err(`warning: ${warning}\n`)

  const failures = Errors.map((what) => async () => {
    const hint = 'run the same command again to update the remaining services'
    throw new CommandError(exitCodes.error, { what, hint })
  })
  const waits = Services.map((service) => async () => {
    const { ID, JobStatus } = await client.call('GET /services/{}', service)
    if (JobStatus === undefined) await converge(session, ID, options)
  })
  const steps = isDryRun || flags.detach === true ? failures : [...failures, ...waits]
  await forEachItem(steps, session, (step) => step())
}

const columns = {
  ID: 'ID',
  Name: 'NAME',
  Version: 'VERSION',
  CreatedAt: 'CREATED',
  UpdatedAt: 'UPDATED',
}

/** `secret ls` and `config ls`: lists the objects by name, with their versions. */
export async function listData(session: DataSession, flags: ListingOptions): Promise<void> {
  const { client, io, kind } = session
  const ago = (time: string): string =>
    `${capitalize(humanDuration(io.nowMs() - Date.parse(time)))} ago`
  const query = { filters: parseFilterFlags(flags.filter) }
  const rows = (await client.call(`GET /${kind}s`, { query }))
    .toSorted((left, right) =>
      left.Spec.Name.localeCompare(right.Spec.Name, 'en', { numeric: true }),
    )
    .map(({ ID, Spec: { Name, Labels = {} }, Mesh, CreatedAt, UpdatedAt }) => ({
      fields: {
        ID,
        Name,
        Version: String(Mesh?.Revision ?? 1),
        Driver: '',
        CreatedAt: ago(CreatedAt),
        UpdatedAt: ago(UpdatedAt),
        Labels: Object.entries(Labels)
          .map(([key, value]) => `${key}=${value}`)
          .join(','),
      },
    }))
  printListing(io, columns, rows, flags)
}

/**
 * `secret inspect` and `config inspect`: prints the objects that exist, even if others are not
 * found.
 *
 * @throws CommandError (usage) if `--pretty` is combined with `--format`.
 */
export async function inspectData(
  session: DataSession,
  names: readonly string[],
  flags: { readonly format?: string; readonly pretty?: boolean },
): Promise<void> {
  const { client, io, kind } = session
  if (flags.pretty === true && flags.format !== undefined) {
    throw usageError('--pretty cannot be combined with --format')
  }
  const find = (name: string) => client.call(`GET /${kind}s/{}`, name)
  await inspectEach(names, session, find, (found) => {
    if (flags.pretty === true) io.out(found.map(prettyData).join('\n'))
    else printObjects(io, found, flags)
  })
}

function prettyData({ ID, Spec, Mesh, CreatedAt, UpdatedAt }: ApiData): string {
  const { Name, Labels, Templating, Data } = Spec
  const lines = [
    `ID:\t\t\t${ID}`,
    `Name:\t\t\t${Name}`,
    `Version:\t\t${Mesh?.Revision ?? 1}`,
    ...labelLines('Labels:', Labels),
    ...(Templating === undefined ? [] : [`Template driver:\t${Templating.Name ?? ''}`]),
    `Created at:\t\t${CreatedAt}`,
    `Updated at:\t\t${UpdatedAt}`,
    ...(Data === undefined ? [] : ['Data:', Buffer.from(Data, 'base64').toString().trimEnd()]),
  ]
  return `${lines.join('\n')}\n`
}

/** `secret rm` and `config rm`: removes the objects with all their versions. */
export async function removeData(session: DataSession, names: readonly string[]): Promise<void> {
  await removeEach(names, session, (name) =>
    session.client.call(`DELETE /${session.kind}s/{}`, name),
  )
}
