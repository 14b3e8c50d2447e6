/*-------------------------------------------------------------------------
 *
 * merge.c
 *	  Bounds the number of filters that a claim probes.
 *
 * A claim probes the roots of a tree.  Four roots of about the same size become
 * the children of a group, which gets a filter over all their keys.  Segments
 * are not rewritten, because that would log each record again.  With ordered
 * ids, the children's ranges of ids do the job of the group's filter.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/state.h"

#include "port/pg_bitutils.h"
#include "utils/snapmgr.h"

#define FANOUT 4

/* A group's filter is built from all its blocks; these limit that step. */
#define MAX_GROUP_KEYS 32000000
#define MAX_GROUP_BYTES (INT64CONST(1) << 30)

static void
set_parent(IdemNode *node, int64 parent_id)
{
	node->parent_id = parent_id;
	idem_node_update(node);
}

/* Delete a group, and give its children to another one or make them roots. */
static void
dissolve(const IdemNode *group, int64 parent_id)
{
	ListCell   *lc;

	foreach(lc, group->children)
		set_parent(lfirst(lc), parent_id);
	idem_node_delete(group);
}

/* Delete the groups whose filters are mostly about expired records. */
void
idem_prune_groups(void)
{
	IdemDirectory *directory = idem_directory_read(SnapshotSelf);

	/* Parents come first, so a node's parent_id is up to date. */
	for (int i = directory->count - 1; i >= 0; i--)
	{
		const IdemNode *node = &directory->nodes[i];

		if (node->is_group && node->records * FANOUT <= node->filter_keys)
			dissolve(node, node->parent_id);
	}
}

/* Each class holds nodes four times as large as the one before. */
static int
size_class(const IdemNode *node)
{
	return pg_leftmost_one_pos64((uint64) node->records | 1023) / 2;
}

static int
compare_roots(const ListCell *a, const ListCell *b)
{
	const IdemNode *x = lfirst(a);
	const IdemNode *y = lfirst(b);

	if (size_class(x) != size_class(y))
		return size_class(x) - size_class(y);
	return x->id < y->id ? -1 : 1;
}

/* Whether some id lies in the ranges of more than two of the nodes. */
static bool
ranges_overlap(const List *nodes)
{
	for (int i = 0; i < list_length(nodes); i++)
	{
		int64		id = ((const IdemNode *) list_nth(nodes, i))->lowest_id;
		int			covering = 0;
		ListCell   *lc;

		foreach(lc, nodes)
			covering += idem_node_covers(lfirst(lc), id);
		if (covering > 2)
			return true;
	}
	return false;
}

static void
create_group(List *children, int64 keys)
{
	IdemNode	group;
	ListCell   *lc;

	idem_node_start(&group);
	group.is_group = true;
	group.filter_keys = ranges_overlap(children) ? keys : 0;
	group.children = children;
	foreach(lc, children)
	{
		const IdemNode *child = lfirst(lc);

		group.lowest_id = Min(group.lowest_id, child->lowest_id);
		group.highest_id = Max(group.highest_id, child->highest_id);
	}
	idem_group_insert(&group);

	/* Keeping only every other level of filters halves their space. */
	foreach(lc, children)
	{
		IdemNode   *child = lfirst(lc);

		if (group.filter_keys > 0 && child->is_group && list_length(child->children) <= FANOUT)
			dissolve(child, group.id);
		else
			set_parent(child, group.id);
	}
}

/* Create one group, of the smallest roots that qualify; false if none do. */
bool
idem_merge_filters(void)
{
	List	   *roots = idem_directory_read(SnapshotSelf)->roots;

	list_sort(roots, compare_roots);
	for (int first = 0; first + FANOUT <= list_length(roots); first++)
	{
		int			class = size_class(list_nth(roots, first));
		List	   *children = NIL;
		int64		keys = 0;
		int64		bytes = 0;

		for (int i = first; i < list_length(roots) && i < first + FANOUT * FANOUT; i++)
		{
			IdemNode   *root = list_nth(roots, i);

			if (size_class(root) != class || keys + root->records > MAX_GROUP_KEYS ||
				bytes + root->bytes > MAX_GROUP_BYTES)
				break;
			children = lappend(children, root);
			keys += root->records;
			bytes += root->bytes;
		}
		if (list_length(children) >= FANOUT)
		{
			create_group(children, keys);
			return true;
		}
	}
	return false;
}
