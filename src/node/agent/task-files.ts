// Turns a task's references to secrets and configs into the files that its container receives.
import { isUtf8 } from 'node:buffer'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ContainerRequest } from '../containers/container-engine.ts'
import { engineFault } from '../containers/engine-fault.ts'
import type { FileTarget } from '#model/container-spec.ts'
import { expandTemplate, type TemplateContext } from '#model/container-template.ts'
import type { ImageBlob } from '#model/images/image.ts'
import {
  dataById,
  isTemplate,
  shippedPathLabel,
  type DataKind,
} from '#model/secrets/data-object.ts'
import { referencesOf, targetPath, type DataReference } from '#model/secrets/data-reference.ts'
import { storedCopyOf, type StoredCopy } from '#model/secrets/stored-copy.ts'
import { decryptCopy, unpackFiles, type ShippedEntry } from '#wire/shipped-files.ts'

/** A reference to a secret or a config that the task gets as a file. */
export type FileReference = DataReference & { readonly file: FileTarget }

/** The content and attributes of one file. The owner is as the container sees it. */
export interface TaskFile {
  readonly data: Uint8Array
  readonly uid: number
  readonly gid: number
  readonly mode: number
}

/** What the files of a task are built from. */
export interface TaskFileSource {
  /** The request for the task's container, with its environment already expanded. */
  readonly request: Pick<ContainerRequest, 'settings' | 'env'>
  readonly context: TemplateContext
  readonly catalog: CatalogReader
}

const fileReferences = ({ settings }: TaskFileSource['request']): FileReference[] =>
  referencesOf(settings).filter((one): one is FileReference => one.file !== undefined)

/** Returns the references by their path in the container. As in Swarm, a config hides a secret. */
export const referencesByPath = (request: TaskFileSource['request']): Map<string, FileReference> =>
  new Map(fileReferences(request).map((one) => [targetPath(one.kind, one.file.Name), one]))

/**
 * Builds one file. No error quotes the data of a secret, because errors become the task's status.
 *
 * @throws MeshError `engine/data-missing` if a version is not in the catalog, or `engine/refused`
 *   for an invalid owner or template.
 */
export function buildFile(reference: FileReference, source: TaskFileSource): TaskFile {
  const { data, isExpanded } = loadData(reference, source.catalog)
  return {
    uid: ownerOf(reference, 'UID'),
    gid: ownerOf(reference, 'GID'),
    mode: (reference.file.Mode ?? 0) & 0o777,
    data: isExpanded ? expand(reference, data, source) : data,
  }
}

/** Reads the content of a blob from the managers. */
export type ReadBlob = (blob: ImageBlob) => Promise<Uint8Array>

/**
 * Returns the files of a reference to the copy of a `./` mount, or null for any other reference.
 *
 * @throws MeshError `engine/refused` if the copy is malformed, or `engine/data-missing` if no manager sends it.
 */
export async function shippedFilesOf(
  reference: DataReference,
  catalog: CatalogReader,
  readBlob: ReadBlob,
): Promise<ShippedEntry[] | null> {
  const { kind, id, name } = reference
  const spec = dataById(catalog, kind, id)?.body.Spec
  if (spec?.Labels?.[shippedPathLabel] === undefined) return null

  const fetchCopy = async (copy: StoredCopy): Promise<Buffer | null> => {
    const blob = await readBlob(copy).catch((error: unknown) => {
      const reason = `no manager has sent the files for ${reference.file?.Name}: ${describeFault(error)}; if they are lost, deploy the stack again`
      throw engineFault('engine/data-missing', reason)
    })
    return decryptCopy(copy, blob)
  }
  const stored = storedCopyOf(spec)
  const packed = stored === undefined ? loadData(reference, catalog).data : await fetchCopy(stored)
  const entries = packed && (await unpackFiles(packed))
  if (entries !== null) return entries
  throw engineFault('engine/refused', `${kind} ${name} is no copy that a deploy has packed`)
}

/**
 * Returns the data of a version, and whether it is a template.
 *
 * @throws MeshError `engine/data-missing` if the version is not in the catalog.
 */
export function loadData({ kind, id, name }: Omit<DataReference, 'file'>, catalog: CatalogReader) {
  const spec = dataById(catalog, kind, id)?.body.Spec
  if (spec !== undefined) {
    return { data: Buffer.from(spec.Data ?? '', 'base64'), isExpanded: isTemplate(spec) }
  }
  const reason = `${kind} ${name} was removed, or has not arrived from a manager yet`
  throw engineFault('engine/data-missing', reason)
}

const maxOwnerId = 2 ** 31 - 1

function ownerOf({ kind, name, file }: FileReference, field: 'UID' | 'GID'): number {
  const text = file[field] ?? ''
  if (/^\d{1,10}$/.test(text) && Number(text) <= maxOwnerId) return Number(text)
  const reason = `the ${field} of ${kind} ${name} must be a number, not ${JSON.stringify(text)}`
  throw engineFault('engine/refused', reason)
}

/** Thrown out of a template that meets data which is not UTF-8. */
class BinaryDataError extends Error {}

/**
 * Expands the template of a secret or a config, as UTF-8 or else as Latin-1. Go copies any bytes.
 * Latin-1 does the same here, at the price of counting bytes as characters.
 */
function expand(reference: FileReference, template: Buffer, source: TaskFileSource): Buffer {
  try {
    return expandAs('utf8', reference, template, source)
  } catch (error) {
    if (!(error instanceof BinaryDataError)) throw error
    return expandAs('latin1', reference, template, source)
  }
}

/**
 * Expands a template of the driver `golang`. `secret` and `config` take the target of one of the
 * task's references, and return its data unexpanded. `env` returns nothing for an unset variable.
 */
function expandAs(
  encoding: 'utf8' | 'latin1',
  { kind, name }: FileReference,
  template: Buffer,
  { request, context, catalog }: TaskFileSource,
): Buffer {
  const fail = (reason: string): never => {
    throw engineFault('engine/refused', `cannot expand the template of ${kind} ${name}: ${reason}`)
  }
  const decode = (bytes: Buffer): string => {
    if (encoding === 'utf8' && !isUtf8(bytes)) throw new BinaryDataError()
    return bytes.toString(encoding)
  }
  const recode = (text: string): string => Buffer.from(text).toString(encoding)

  const read = (wanted: DataKind) => (target: unknown) => {
    if (typeof target !== 'string') return null
    const candidates = fileReferences(request).filter((one) => one.kind === wanted)
    const path = targetPath(wanted, target)
    const found = candidates.find(({ file }) => targetPath(wanted, file.Name) === path)
    if (found !== undefined) return decode(loadData(found, catalog).data)
    // The argument is not quoted, because a template can compute it from a secret.
    const targets = candidates.map(({ file }) => file.Name).join(', ') || 'none'
    return fail(`${wanted} target not found; the ${wanted} targets of this service are: ${targets}`)
  }
  const env = (variable: unknown): string | null => {
    if (typeof variable !== 'string') return null
    const entry = request.env.findLast((one) => one.startsWith(`${variable}=`))
    return recode(entry?.slice(variable.length + 1) ?? '')
  }

  const text = decode(template)
  const expanded = expandTemplate(text, JSON.parse(recode(JSON.stringify(context))), {
    secret: { arity: 1, call: read('secret') },
    config: { arity: 1, call: read('config') },
    env: { arity: 1, call: env },
  })
  if (expanded.kind === 'text') return Buffer.from(expanded.text, encoding)

  const { action, message } = expanded.error
  if (action === null) return fail(message)
  const line = text.slice(0, Math.max(0, text.indexOf(action))).split('\n').length
  return fail(`line ${line}: ${kind === 'config' ? message.slice(0, 300) : 'invalid action'}`)
}
