// Keeps the values that may be passwords from readers; see `hidden-values.ts`.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import { shownLabelValue } from '#model/labels/shown-labels.ts'
import { withHiddenValues } from '#model/secrets/hidden-values.ts'
import { forbidden } from '../server/api-error.ts'
import type { Caller } from '../server/deps.ts'
import { parseFilters } from '../server/filters.ts'
import type { RequestContext } from '../server/request-context.ts'

/** Whether an authorised caller is a reader. A user that was removed during its request counts as one. */
export const isReader = (catalog: CatalogReader, caller: Caller): boolean =>
  caller.kind === 'user' && (getBody(catalog, 'user', caller.id)?.Role ?? 'reader') === 'reader'

/**
 * Returns the function that turns one of Docker's objects into what the caller may see of it.
 *
 * @throws As `checkReaderFilters`.
 */
export function valueFilterFor(
  catalog: CatalogReader,
  { caller, query }: Pick<RequestContext, 'caller' | 'query'>,
): <Value>(value: Value) => Value {
  if (!isReader(catalog, caller)) return (value) => value
  checkReaderFilters(query)
  return withHiddenValues
}

/**
 * Checks the label filters in a reader's query.
 *
 * @throws ApiError 403 if one compares a hidden value, because the answer would confirm a guess.
 */
export function checkReaderFilters(query: URLSearchParams): void {
  for (const selector of parseFilters(query).get('label') ?? []) {
    const [label, value] = splitKeyValue(selector)
    if (value === undefined || shownLabelValue(label, value) === value) continue
    throw forbidden(
      `a reader may not filter by the value of the label ${label}`,
      'it could hold a password',
      'filter by the name of the label alone',
    )
  }
}
