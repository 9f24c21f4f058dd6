// Ends a request that a server outside the cluster leads back to the edge, as a wrong DNS record
// does. It uses CDN-Loop (RFC 8586), because nginx stops compressing for a request with Via.
import { ascii } from '../http/message/char-classes.ts'
import { FieldName, type EditableFields } from '../http/message/editable-fields.ts'

const loopName = new FieldName('CDN-Loop')
const mark = 'meshd'
const markBytes = ascii(mark)
/**
 * How often a request may pass an edge on its way to an outside server. The edges of several
 * clusters may be behind each other.
 */
const maxHops = 8

/** Like `countHop` for a subrequest, which carries the marks of the client's request in any case. */
export function countSubrequestHop(fields: EditableFields, received: EditableFields): boolean {
  fields.remove(loopName)
  for (const value of received.values(loopName)) fields.add(loopName, ascii(value))
  return countHop(fields)
}

/** Marks a request on its way to a server. Returns false if it has passed too often. */
export function countHop(fields: EditableFields): boolean {
  let hops = 0
  if (fields.has(loopName)) {
    const listed = fields.values(loopName).join()
    hops = listed.split(mark, maxHops + 1).length - 1
  }
  fields.add(loopName, markBytes)
  return hops < maxHops
}
