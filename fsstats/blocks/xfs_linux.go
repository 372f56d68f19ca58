package blocks

import "context"

// Requests and owners of fs/xfs/libxfs/xfs_fs.h.
const (
	xfsGetGeometry, xfsGetGroup  = 0x8070587c, 0xc080583d
	xfsGetReserve, xfsSetReserve = 0x80105873, 0xc0105872

	ownerFree                                                      = 1
	ownerHeaders, ownerSpaceTrees, ownerInodeTrees, ownerRefcounts = 'X'<<32 | 1, 'X'<<32 | 3, 'X'<<32 | 4, 'X'<<32 | 6
)

// quickMappings is how many extents are listed for a quick answer.
const quickMappings = 50_000

// xfsGeometry is struct xfs_fsop_geom_v4.
type xfsGeometry struct {
	blockBytes, _, _, groups, _, _, inodeBytes, _ uint32
	dataBlocks                                    int64
	_                                             [72]byte
}

// xfsReserve is struct xfs_fsop_resblks, in blocks.
type xfsReserve struct{ size, held int64 }

func (f Filesystem) xfsGeometry() (g xfsGeometry, err error) {
	err = ioctl(f.dir, "XFS_IOC_FSGEOMETRY", xfsGetGeometry, &g)
	return g, err
}

// xfsMetadata adds up the inodes, the reserve pool, and what the allocation groups use or hold back for their trees.
func (f Filesystem) xfsMetadata(ctx context.Context, thorough bool) (int64, error) {
	g, err := f.xfsGeometry()
	if err != nil {
		return 0, err
	}
	var pool xfsReserve
	if err := ioctl(f.dir, "XFS_IOC_GET_RESBLKS", xfsGetReserve, &pool); err != nil {
		return 0, err
	}
	bytes, offered := pool.held*int64(g.blockBytes), int64(0)
	for number := range g.groups {
		group := struct {
			number, _, freeBlocks, inodes uint32
			_                             [112]byte
		}{number: number}
		if err := ioctl(f.dir, "XFS_IOC_AG_GEOMETRY", xfsGetGroup, &group); err != nil {
			return bytes, err
		}
		bytes += int64(group.inodes) * int64(g.inodeBytes)
		offered += int64(group.freeBlocks) * int64(g.blockBytes)
	}
	// Blocks that a group holds back are free in the map, but not in its geometry (xfs_ag_get_geometry).
	var withoutFile, listed int64
	err = f.eachMapping(ctx, 0, func(m *mapping) bool {
		if m.flags&mappingOfNoFile != 0 {
			switch m.owner {
			case ownerFree, ownerHeaders, ownerSpaceTrees, ownerInodeTrees, ownerRefcounts:
				withoutFile += int64(m.length)
			}
		}
		listed++
		return thorough || listed < quickMappings
	})
	return bytes + max(withoutFile-offered, 0), err
}
