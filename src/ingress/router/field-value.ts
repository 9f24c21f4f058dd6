import type { RequestHead, ResponseHead } from '../http/message/message.ts'

/** Joins the values of all fields of one name with semicolons. `name` is in lower case. */
export function valueOf(head: RequestHead | ResponseHead, name: Uint8Array): string {
  const { fields } = head
  const { buffer, byteOffset } = fields.bytes
  const values: string[] = []
  for (let index = 0; index < fields.fieldCount; index++) {
    const isNamed = fields.equalsIgnoreCase(fields.nameFrom(index), fields.nameTo(index), name)
    if (!isNamed || head.isHopByHop(index)) continue
    const from = fields.valueFrom(index)
    const to = fields.valueTo(index)
    values.push(Buffer.from(buffer, byteOffset + from, to - from).toString('latin1'))
  }
  return values.join(';')
}
