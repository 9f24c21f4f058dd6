import { parseTemplate } from './template.ts'
import type { CliIo } from '../session/session.ts'
import { formatTable } from './format.ts'

/** The values of a row by Docker's template names, such as `CurrentState`. */
type RowFields = Readonly<Record<string, string>>

/** One object of a listing. */
export interface ListingRow {
  readonly fields: RowFields
  /** Cells that differ in the default table only, such as the `*` after this node's ID. */
  readonly tableOverrides?: RowFields
}

/** The headings of a table's columns by field name, in order. */
type Columns = Readonly<Record<string, string>>
/** The flags of the `ls` commands. */
export interface ListingOptions {
  readonly format?: string
  readonly quiet?: boolean
  readonly filter?: readonly string[]
}

/** Prints a listing as ids, a table, JSON lines or through a template. */
export function printListing(
  io: CliIo,
  columns: Columns,
  rows: readonly ListingRow[],
  { quiet, format = 'table' }: ListingOptions,
): void {
  const printEach = (render: (fields: RowFields) => string): void => {
    for (const { fields } of rows) io.out(`${render(fields)}\n`)
  }
  if (quiet === true) return printEach((fields) => fields['ID'] ?? '')
  if (format === 'json') return printEach(JSON.stringify)
  if (format === 'table') return io.out(defaultTable(columns, rows))
  if (format.startsWith('table ')) return io.out(customTable(columns, rows, format.slice(6)))
  printEach(parseTemplate(format).render)
}

function defaultTable(columns: Columns, rows: readonly ListingRow[]): string {
  const cells = rows.map(({ fields, tableOverrides }) =>
    Object.keys(columns).map((field) => tableOverrides?.[field] ?? fields[field] ?? ''),
  )
  return formatTable([Object.values(columns), ...cells])
}

function customTable(columns: Columns, rows: readonly ListingRow[], text: string): string {
  const template = parseTemplate(text)
  const header: RowFields = Object.fromEntries(
    template.fields.map((field) => [field, columns[field] ?? field.toUpperCase()]),
  )
  const records = [header, ...rows.map(({ fields }) => fields)]
  return formatTable(records.map((row) => template.render(row).split('\t')))
}

/**
 * Prints the output of `inspect`: a JSON array, JSON lines, or each object through a template. A
 * template sees the `optional` fields as null if an object lacks them.
 */
export function printObjects(
  io: CliIo,
  objects: readonly object[],
  { format, optional = [] }: { readonly format?: string; readonly optional?: readonly string[] },
): void {
  if (format === undefined) return io.out(`${JSON.stringify(objects, null, 4)}\n`)
  if (format === 'json') {
    for (const object of objects) io.out(`${JSON.stringify(object)}\n`)
    return
  }
  const template = parseTemplate(format)
  for (const object of objects) io.out(`${template.render(withNulls(object, optional))}\n`)
}

/**
 * Returns a copy of `object` with null for each of `fields` that it lacks. The added fields are not
 * enumerable, so that `{{json .}}` prints the object unchanged.
 */
function withNulls(object: object, fields: readonly string[]): object {
  const filled = { ...object }
  for (const field of fields) {
    if (!Object.hasOwn(filled, field)) Object.defineProperty(filled, field, { value: null })
  }
  return filled
}

/** Returns a row whose table shows `-` in those of the named fields that are empty. */
export function withDashes(fields: RowFields, names: readonly string[]): ListingRow {
  const empty = names.filter((name) => fields[name] === '')
  return { fields, tableOverrides: Object.fromEntries(empty.map((name) => [name, '-'])) }
}
