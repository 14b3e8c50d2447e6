// References ASSEMBLY: prints what the assembly needs and the libraries next to this program lack, and then fails.
// It reads only metadata. Members that are found by reflection are left to the packages' own tests.
using Microsoft.AspNetCore.Builder;
using References;

static string FolderOf(Type type) => Path.GetDirectoryName(type.Assembly.Location)!;

var assembly = Path.GetFullPath(args[0]);
string[] folders = [AppContext.BaseDirectory, FolderOf(typeof(WebApplication)), FolderOf(typeof(object))];
var libraries = new Libraries([
    assembly,
    .. Directory.GetFiles(Path.GetDirectoryName(assembly)!, "IdemInbox*.dll"),
    .. folders.SelectMany(folder => Directory.GetFiles(folder, "*.dll"))]);

var faults = new Faults(libraries).Of(libraries.First).ToList();
faults.ForEach(Console.WriteLine);
return faults.Count == 0 ? 0 : 1;
