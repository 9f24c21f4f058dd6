// Keeps the values that may be passwords from readers; see `hidden-values.ts`.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import { shownLabelValue } from '#model/labels/shown-labels.ts'
import { withHiddenValues } from '#model/secrets/hidden-values.ts'
import { forbidden } from '../server/api-error.ts'
import type { Caller } from '../server/deps.ts'
import { parseFilters } from '../server/filters.ts'
import { parseLossless } from '../server/lossless-json.ts'
import type { RequestContext } from '../server/request-context.ts'
import { hasRole } from './authorize.ts'

/** Turns one of Docker's objects into what a caller may see of it. */
type ValueFilter = <Value>(value: Value) => Value

/** Whether an authorised caller is a reader. A user that was removed during its request counts as one. */
export const isReader = (catalog: CatalogReader, caller: Caller): boolean =>
  caller.kind === 'user' && (getBody(catalog, 'user', caller.id)?.Role ?? 'reader') === 'reader'

/**
 * Returns the caller's filter for the objects that a stack can have. A releaser sees its own in full.
 *
 * @throws As `checkReaderFilters`.
 */
export function valueFilterFor(
  catalog: CatalogReader,
  { caller, query }: Pick<RequestContext, 'caller' | 'query'>,
): ValueFilter {
  if (!isReader(catalog, caller)) return (value) => value
  checkReaderFilters(query)
  return withHiddenValues
}

/**
 * Returns the caller's filter for nodes and the cluster's settings. A releaser gets what a reader gets.
 *
 * @throws As `checkReaderFilters`.
 */
export function clusterValueFilterFor(
  catalog: CatalogReader,
  { caller, query }: Pick<RequestContext, 'caller' | 'query'>,
): ValueFilter {
  if (hasRole(catalog, caller, 'deployer')) return (value) => value
  checkReaderFilters(query)
  return withHiddenValues
}

/** Returns the engine's response without the values that may be passwords. An error may be no JSON. */
export function textForReader(body: Buffer): string {
  const document = parseLossless(body)
  return document === null ? String(body) : JSON.stringify(withHiddenValues(document))
}

/**
 * Checks the label filters in a reader's query.
 *
 * @throws ApiError 403 if one compares a hidden value, because the answer would confirm a guess.
 */
export function checkReaderFilters(query: URLSearchParams): void {
  const filters = parseFilters(query)
  for (const selector of ['label', 'node.label'].flatMap((key) => filters.get(key) ?? [])) {
    const [label, value] = splitKeyValue(selector)
    if (value === undefined || shownLabelValue(label, value) === value) continue
    throw forbidden(
      `a reader may not filter by the value of the label ${label}`,
      'it could hold a password',
      'filter by the name of the label alone',
    )
  }
}
