import * as z from 'zod'
import { maxHolderLinks, type AddressHolder } from '#model/edge/container-record.ts'

/** The schema of an `AddressHolder`, in a container's record and in a route table. */
export const addressHolder: z.ZodType<AddressHolder> = z.object({
  bootId: z.string().max(36),
  pid: z.int32().min(1),
  links: z.array(z.string().regex(/^[^/]{1,15}$/)).max(maxHolderLinks),
})
