/*
 * Keeps the sets that nft writes readable by an older nft on the host.
 *
 * Since version 1.1.2, nft stores a description of each set's key and value in the set's user data, even if the set is
 * declared with `type` instead of `typeof`. It describes such a type as a constant expression. Earlier versions cannot
 * parse that description, and crash on almost every command while any such set exists.
 *
 * This library is preloaded into nft and removes those descriptions. The kernel does not interpret user data, and nft
 * can derive the same type from the set's other attributes.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <libnftnl/set.h>
#include <libnftnl/udata.h>

/* These numbers are stored in the kernel, so they are the same in all versions of nft. */
enum { EXPR_VALUE = 4, EXPR_CONCAT = 13 };

#define for_each_attribute(attribute, data, length)                       \
	for (const struct nftnl_udata *attribute = (const void *)(data);  \
	     (const char *)attribute < (const char *)(data) + (length);   \
	     attribute = nftnl_udata_next(attribute))
#define for_each_nested(attribute, parent) \
	for_each_attribute(attribute, nftnl_udata_get(parent), nftnl_udata_len(parent))

/* Returns whether a described expression is a constant, or a concatenation that contains one. */
static bool has_constant(const struct nftnl_udata *expression)
{
	uint32_t kind = 0;
	for_each_nested(field, expression) {
		if (nftnl_udata_type(field) == NFTNL_UDATA_SET_TYPEOF_EXPR) {
			kind = nftnl_udata_get_u32(field);
		} else if (kind == EXPR_CONCAT) {
			for_each_nested(part, field)
				if (has_constant(part))
					return true;
		}
	}
	return kind == EXPR_VALUE;
}

int nftnl_set_set_data(struct nftnl_set *set, uint16_t name, const void *data, uint32_t length)
{
	__typeof__(nftnl_set_set_data) *set_data = dlsym(RTLD_NEXT, "nftnl_set_set_data");
	if (name != NFTNL_SET_USERDATA || length == 0)
		return set_data(set, name, data, length);

	char kept[length];
	uint32_t kept_length = 0;
	for_each_attribute(attribute, data, length) {
		uint8_t type = nftnl_udata_type(attribute);
		if ((type == NFTNL_UDATA_SET_KEY_TYPEOF || type == NFTNL_UDATA_SET_DATA_TYPEOF) && has_constant(attribute))
			continue;
		size_t size = (const char *)nftnl_udata_next(attribute) - (const char *)attribute;
		memcpy(kept + kept_length, attribute, size);
		kept_length += size;
	}
	return set_data(set, name, kept, kept_length);
}
